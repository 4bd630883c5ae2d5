//! Names of packages, services, methods, messages and fields in Protobuf, as its style guide and `buf lint` want them.

use std::collections::BTreeSet;

use crate::catalogue::pascal;

/// Names in one scope, each used once.
#[derive(Default)]
pub(super) struct Names {
    used: BTreeSet<String>,
}

impl Names {
    /// Marks a name as used and returns it: `wish`, or if that is taken, `wish` with `separator` and a number from 2
    /// on. Names that differ only in case or underscores, such as `a_b` and `Ab`, count as the same.
    pub(super) fn claim(&mut self, wish: &str, separator: &str) -> String {
        let mut name = wish.to_owned();
        let mut number = 1;
        while self.used.contains(&folded(&name)) {
            number += 1;
            name = format!("{wish}{separator}{number}");
        }
        self.used.insert(folded(&name));
        name
    }
}

/// What must differ between two names. Fields like `a_b` and `ab` have the same name in some languages, and older
/// versions of `protoc` reject them.
fn folded(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

/// Whether a prefix is a version as Protobuf writes them: `v2` or `v1beta3`.
pub(super) fn is_version(prefix: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let Some(rest) = prefix.strip_prefix('v') else { return false };
    match rest.split_once("alpha").or_else(|| rest.split_once("beta")) {
        Some((major, minor)) => is_number(major) && is_number(minor),
        None => is_number(rest),
    }
}

/// The default of the option `go_package`: `shop/v1;shopv1` for `shop.v1`. Generated code lands beside its file.
pub(super) fn go_package(package: &str) -> String {
    let path = package.replace('.', "/");
    match package.split('.').collect::<Vec<_>>()[..] {
        [.., name, version] if is_version(version) => format!("{path};{name}{version}"),
        // Go's generator refuses a path that has neither a dot nor a slash.
        [_] => format!("./{path}"),
        _ => path,
    }
}

/// `name` as the name of a service, a method or a message. `begin` stands before a name that begins with a digit, or in
/// place of one without letters.
pub(super) fn type_name(name: &str, begin: &str) -> String {
    let name = pascal(name);
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) { name } else { format!("{begin}{name}") }
}

/// `name` in snake case: `toJSON` as `to_json`, `$ref` as `ref`. Names in Protobuf must begin with a letter, so `2fa`
/// becomes `field_2fa`.
pub(super) fn snake(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut snake = String::with_capacity(name.len() + 4);
    for (at, &letter) in letters.iter().enumerate() {
        let separates = begins_word(&letters, at) || !letter.is_ascii_alphanumeric();
        if separates && !snake.is_empty() && !snake.ends_with('_') {
            snake.push('_');
        }
        if letter.is_ascii_alphanumeric() {
            snake.push(letter.to_ascii_lowercase());
        }
    }
    let snake = snake.trim_end_matches('_');
    if snake.starts_with(|first: char| first.is_ascii_alphabetic()) {
        snake.to_owned()
    } else {
        format!("field_{snake}").trim_end_matches('_').to_owned()
    }
}

/// Whether the letter at `at` is a capital that begins a further word, as `J` in `toJSON` and `P` in `HTTPProxy`.
fn begins_word(letters: &[char], at: usize) -> bool {
    if at == 0 || !letters[at].is_ascii_uppercase() {
        return false;
    }
    let before = letters[at - 1];
    let follows_acronym = before.is_ascii_uppercase() && letters.get(at + 1).is_some_and(char::is_ascii_lowercase);
    before.is_ascii_lowercase() || before.is_ascii_digit() || follows_acronym
}

/// The name that Protobuf gives a field in JSON if the file does not set one: `ttlMs` for `ttl_ms`.
pub(super) fn default_json_name(field: &str) -> String {
    let mut words = field.split('_');
    let first = words.next().unwrap_or_default();
    std::iter::once(first.to_owned()).chain(words.map(pascal)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_have_names_that_protobuf_accepts() {
        let names = ["ttl_ms", "toJSON", "HTTPProxy", "$ref", "ref-id", "__proto__", "with space", "2d", "größe", "$"];
        let expected =
            ["ttl_ms", "to_json", "http_proxy", "ref", "ref_id", "proto", "with_space", "field_2d", "gr_e", "field"];
        assert_eq!(names.map(snake), expected);
    }

    #[test]
    fn no_two_names_are_alike() {
        let in_json = ["to_json", "toJSON", "to_json_2", "tojson"];
        let mut names = Names::default();
        let given = in_json.map(|name| names.claim(&snake(name), "_"));
        assert_eq!(given, ["to_json", "to_json_2", "to_json_2_2", "tojson_3"]);
    }

    #[test]
    fn default_names_in_json_are_those_of_protobuf() {
        let names = ["key", "ttl_ms", "a_2", "x2_y"].map(default_json_name);
        assert_eq!(names, ["key", "ttlMs", "a2", "x2Y"]);
    }
}
