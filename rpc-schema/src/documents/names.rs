//! The names in one scope of a generated client.

use std::collections::BTreeSet;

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

/// `wish` as an identifier: invalid letters become `_`.
fn identifier(wish: &str) -> String {
    let fit = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let begin = if wish.starts_with(|letter: char| letter.is_ascii_digit()) { "_" } else { "" };
    format!("{begin}{}", wish.chars().map(fit).collect::<String>())
}
