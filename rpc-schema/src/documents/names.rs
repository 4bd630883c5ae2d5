//! The names in one scope of a generated client or a document.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalogue::pascal;

/// Assigns names, each only once.
pub(super) struct Names {
    used: BTreeSet<String>,
}

impl Names {
    /// A scope that never assigns the words of these lists.
    pub(super) fn without(reserved: &[&str]) -> Self {
        Self { used: reserved.iter().flat_map(|list| list.split(' ')).map(str::to_owned).collect() }
    }

    /// `wish`, with a `_` appended until it is unused.
    pub(super) fn claim(&mut self, wish: &str) -> String {
        let mut name = identifier(wish);
        while !self.used.insert(name.clone()) {
            name.push('_');
        }
        name
    }
}

/// Maps the name of each type document to an identifier that it claims in `names`: `get.reply` to `GetReply`.
/// Documents without a dot claim first, so that a Rust type `GetReply` keeps its name in such a clash.
pub(super) fn document_names<'a>(documents: &BTreeSet<&'a str>, names: &mut Names) -> BTreeMap<&'a str, String> {
    let mut types = BTreeMap::new();
    for &document in documents.iter().filter(|document| !document.contains('.')) {
        types.insert(document, names.claim(document));
    }
    // These are documents such as `Name.written` and `get.reply`.
    for &document in documents.iter().filter(|document| document.contains('.')) {
        types.insert(document, names.claim(&pascal(document)));
    }
    types
}

/// `wish` as an identifier: invalid letters become `_`.
fn identifier(wish: &str) -> String {
    let fit = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let begin = if wish.starts_with(|letter: char| letter.is_ascii_digit()) { "_" } else { "" };
    format!("{begin}{}", wish.chars().map(fit).collect::<String>())
}
