//! Names in Python. Those of types begin with a capital letter and all others with a small one, so that no method or
//! parameter hides a type. Only the client's private names begin with `_`.

use crate::documents::names::Names;

const KEYWORDS: &str = "\
False None True and as assert async await break class continue def del elif else except finally for from global if \
import in is lambda nonlocal not or pass raise return try while with yield";

/// The names with a capital letter that the runtime defines or uses. A new one here would rename a type that programs
/// use, so the runtime writes others with their module, as in `builtins.OSError`.
const GLOBALS: &str = "\
Any AsyncClient AsyncGenerator AsyncIterable Callable Client Code Exception Executed Generator Generic IndexError \
Iterable Iterator Literal Mapping NotRequired OMITTED Omitted RpcError Self Sequence TypeAlias TypeError TypeVar \
TypedDict ValueError";

/// For the module.
pub(super) fn for_types() -> Names {
    Names::without(&[KEYWORDS, GLOBALS])
}

/// For the attributes of a client.
pub(super) fn for_services() -> Names {
    Names::without(&[KEYWORDS, "aclose close"])
}

/// For the methods of one service, or the parameters of one method.
pub(super) fn for_members() -> Names {
    Names::without(&[KEYWORDS, "builtins self"])
}

/// `page` as `Page`, and `2d` as `Type2d`.
pub(super) fn class(name: &str) -> String {
    match name.chars().next() {
        Some(first) if first.is_ascii_alphabetic() => format!("{}{}", first.to_ascii_uppercase(), &name[1..]),
        Some(_) | None => format!("Type{name}"),
    }
}

/// `StateReader` as `state_reader`, `$ref` as `ref`, and `2d` as `x2d`.
pub(super) fn member(name: &str) -> String {
    let mut snake = String::new();
    let mut is_within_word = false;
    for letter in name.trim_start_matches(|letter: char| !letter.is_ascii_alphanumeric()).chars() {
        if is_within_word && letter.is_ascii_uppercase() {
            snake.push('_');
        }
        is_within_word = letter.is_ascii_lowercase() || letter.is_ascii_digit();
        snake.push(letter.to_ascii_lowercase());
    }
    if snake.starts_with(|first: char| first.is_ascii_lowercase()) { snake } else { format!("x{snake}") }
}

/// Whether a class can declare a field with exactly this name. Python renames one that begins with `__`.
pub(super) fn can_be_field(name: &str) -> bool {
    !name.is_empty() && !name.starts_with("__") && Names::without(&[KEYWORDS]).claim(name) == name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_becomes_a_public_identifier_of_its_own() {
        let mut names = for_members();
        let wishes = ["from", "self", "toJSON", "to_json", "__init__", "get.live", "2d", "", "ü", "None", "list"];
        let expected =
            ["from_", "self_", "to_json", "to_json_", "init__", "get_live", "x2d", "x", "x_", "none", "list"];
        assert_eq!(wishes.map(|wish| names.claim(&member(wish))), expected);
        let mut names = for_types();
        let classes = ["list", "_Call", "none", "Client"].map(|wish| names.claim(&class(wish)));
        assert_eq!(classes, ["List", "Type_Call", "None_", "Client_"]);
    }
}
