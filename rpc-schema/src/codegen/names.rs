//! Names: which are valid on the wire, and what generated items are called.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::ext::IdentExt;
use syn::{Ident, Path};

/// The names of the items that are generated for a trait. They have the span of the trait's name, so that the compiler
/// reports clashes there.
#[derive(Debug)]
pub(crate) struct Names {
    /// The trait's name without `r#`.
    pub(crate) service: String,
    /// The descriptor: `KV_SERVICE`.
    pub(crate) descriptor: Ident,
    /// The server adapter: `KvServer`.
    pub(crate) server: Ident,
    /// The client stub: `KvStub`.
    pub(crate) stub: Ident,
    /// The mock: `KvMock`.
    pub(crate) mock: Ident,
    /// The type that carries the types of the methods: `__KvMethods`. Users may well have a `KvMethods` of their own.
    pub(crate) methods: Ident,
    /// The methods of a replicated service over its state: `KvCalls`.
    pub(crate) calls: Ident,
    /// A node of a replicated service: `KvReplica`.
    pub(crate) replica: Ident,
}

impl Names {
    /// The names for the trait `service`.
    pub(super) fn new(service: &Ident) -> Self {
        let bare = service.unraw();
        Self {
            service: bare.to_string(),
            descriptor: format_ident!("{}_SERVICE", screaming_snake(&bare.to_string()), span = service.span()),
            server: format_ident!("{bare}Server", span = service.span()),
            stub: format_ident!("{bare}Stub", span = service.span()),
            mock: format_ident!("{bare}Mock", span = service.span()),
            methods: format_ident!("__{bare}Methods", span = service.span()),
            calls: format_ident!("{bare}Calls", span = service.span()),
            replica: format_ident!("{bare}Replica", span = service.span()),
        }
    }
}

/// The name of a method's descriptor: `APPEND_ENTRIES`.
pub(super) fn constant(method: &Ident) -> Ident {
    format_ident!("{}", method.unraw().to_string().to_uppercase(), span = method.span())
}

/// The name of the struct whose fields are a method's parameters: `KvPutArgs`.
pub(super) fn arguments(service: &Ident, method: &Ident) -> Ident {
    let method_name = pascal(&method.unraw().to_string());
    format_ident!("{}{}Args", service.unraw(), method_name, span = method.span())
}

/// The name of the typed context: `KvContext`.
pub(super) fn context(service: &Ident) -> Ident {
    format_ident!("{}Context", service.unraw(), span = service.span())
}

/// The name of the method that sets a mock's answer: `on_get`.
pub(super) fn mock_setter(method: &Ident) -> Ident {
    format_ident!("on_{}", method.unraw(), span = method.span())
}

/// The name for a type parameter: `wish`, with as many `_` as it takes to hide nothing that the author's `code` names.
pub(super) fn unused(wish: &str, code: &impl ToTokens) -> Ident {
    let mut name = wish.to_owned();
    while mentions(code.to_token_stream(), &name) {
        name.push('_');
    }
    format_ident!("{name}")
}

/// Whether `code` has the identifier `name`.
pub(super) fn mentions(code: TokenStream, name: &str) -> bool {
    code.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => ident.unraw() == name,
        TokenTree::Group(group) => mentions(group.stream(), name),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

/// The name of a variant without fields, which is what `Debug` writes.
pub(super) fn variant(value: impl std::fmt::Debug) -> Ident {
    format_ident!("{value:?}")
}

/// Whether the last segment of `path` is `name`. A macro cannot resolve paths, so this is how it recognizes an item.
pub(super) fn is_named(path: &Path, name: &str) -> bool {
    path.segments.last().is_some_and(|segment| segment.ident == name)
}

/// Why `name` is not a valid wire name, if it is not.
pub(super) fn wire_name_error(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("a wire name cannot be empty".to_owned());
    }
    if name.starts_with('_') || name.starts_with("rpc.") {
        return Some(format!("the wire name `{name}` is reserved for the protocol: it begins with `_` or `rpc.`"));
    }
    let is_valid = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphabetic())
            && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-')
    };
    if name.split('.').all(is_valid) {
        return None;
    }
    Some(format!(
        "`{name}` is not a valid wire name: use ASCII letters, digits, `_` and `-`, and begin each part \
         between dots with a letter"
    ))
}

/// The words of a type's name: `NoSuchBook` -> `no such book`.
pub(super) fn words(ident: &Ident) -> String {
    screaming_snake(&ident.unraw().to_string()).to_lowercase().replace('_', " ")
}

/// `KvStore` -> `KV_STORE`, `HTTPProxy` -> `HTTP_PROXY`.
fn screaming_snake(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut snake = String::with_capacity(name.len() + 4);
    for (i, &letter) in letters.iter().enumerate() {
        let after_lower = i > 0 && (letters[i - 1].is_lowercase() || letters[i - 1].is_ascii_digit());
        let ends_acronym = i > 0
            && letters[i - 1].is_uppercase()
            && letters.get(i + 1).is_some_and(|following| following.is_lowercase());
        if letter.is_uppercase() && (after_lower || ends_acronym) {
            snake.push('_');
        }
        snake.extend(letter.to_uppercase());
    }
    snake
}

/// `append_entries` -> `AppendEntries`.
pub(super) fn pascal(name: &str) -> String {
    let mut pascal = String::new();
    for word in name.split('_') {
        let mut letters = word.chars();
        if let Some(first) = letters.next() {
            pascal.extend(first.to_uppercase());
            pascal.extend(letters);
        }
    }
    pascal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_follow_the_conventions_of_the_language() {
        let snakes = ["Kv", "KvStore", "HTTPProxy", "Raft2", "Raft2Peer", "A"].map(screaming_snake);
        assert_eq!(snakes, ["KV", "KV_STORE", "HTTP_PROXY", "RAFT2", "RAFT2_PEER", "A"]);
        assert_eq!(["get", "append_entries", "v2_get"].map(pascal), ["Get", "AppendEntries", "V2Get"]);
    }

    #[test]
    fn wire_names_are_words_joined_by_dots() {
        for valid in ["get", "raft.append_entries", "a-b", "v2", "rpc", "rpcx.get"] {
            assert_eq!(wire_name_error(valid), None, "{valid}");
        }
        for invalid in ["", "_schema", "rpc.discover", "a b", "a/b", "a..b", ".a", "a.", "2a", "größe", "a._b"] {
            assert!(wire_name_error(invalid).is_some(), "{invalid}");
        }
    }
}
