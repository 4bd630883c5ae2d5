//! Decides whether a binary may read the keys of a stored table. A node asks that of its snapshot, and `schema check`
//! of the kinds that a contract records.
//!
//! A *kind* names the encoding of a key. It is a word such as `text`, or one of these:
//!
//! | kind | of |
//! |---|---|
//! | `reversed text`, `optional text` | a `Reverse`, an `Option` |
//! | `(text, integer)`, `(tenant: text, id: integer)` | a tuple, a struct |
//! | `[0 Open: (), 1 Closed: (date)]` | an enum, with its discriminants |

use schemars::{Schema, SchemaGenerator};

/// The keyword with the kind of a table's keys, in the schema of a state.
pub(crate) const KEYWORD: &str = "x-table-key";

/// The `meta_schema` of a generator that describes a state for a contract. It appears in no schema.
pub(crate) const STORED_STATE: &str = "urn:traitwire:stored-state";

/// A field or a variant.
struct Part<'a> {
    /// The number of a field, or the discriminant of a variant.
    position: String,
    name: Option<&'a str>,
    kind: &'a str,
}

/// Whether `generator` describes a state for a contract. Anywhere else, as in a message, a table is a plain map or set.
pub fn is_wanted(generator: &SchemaGenerator) -> bool {
    generator.settings().meta_schema.as_deref() == Some(STORED_STATE)
}

/// Adds the kind of its keys to the schema of a table.
pub fn record(table: &mut Schema, kind: String) {
    table.insert(KEYWORD.to_owned(), kind.into());
}

/// Whether keys of two kinds mean the same. Stored keys hold no names, so a part may be renamed, but a name must not
/// move to another position. An enum may have other variants: a key with one that it lacks is an unreadable row.
pub fn fits(stored: &str, own: &str) -> bool {
    for wrapper in ["reversed ", "optional "] {
        if let (Some(stored), Some(own)) = (stored.strip_prefix(wrapper), own.strip_prefix(wrapper)) {
            return fits(stored, own);
        }
    }
    if let (Some(stored), Some(own)) = (parts(stored, '(', ')'), parts(own, '(', ')')) {
        return stored.len() == own.len() && parts_fit(&stored, &own);
    }
    if let (Some(stored), Some(own)) = (parts(stored, '[', ']'), parts(own, '[', ']')) {
        return parts_fit(&stored, &own);
    }
    stored == own
}

fn parts_fit(stored: &[Part<'_>], own: &[Part<'_>]) -> bool {
    let pair_fits = |stored: &Part<'_>, own: &Part<'_>| {
        if stored.position == own.position {
            fits(stored.kind, own.kind)
        } else {
            stored.name.is_none() || stored.name != own.name
        }
    };
    stored.iter().all(|stored| own.iter().all(|own| pair_fits(stored, own)))
}

/// The parts of a kind that is a list in these brackets. `None` for any other kind.
fn parts(kind: &str, open: char, close: char) -> Option<Vec<Part<'_>>> {
    let list = kind.strip_prefix(open)?.strip_suffix(close)?;
    let mut depth = 0;
    let is_separator = |letter| {
        match letter {
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            _ => {}
        }
        letter == ',' && depth == 0
    };
    let texts = list.split(is_separator).map(str::trim).filter(|text| !text.is_empty());
    Some(texts.enumerate().map(|(number, text)| part(number, text)).collect())
}

/// Reads `text`, `id: text` or `1 Closed: (date)`, which has this number in its list.
fn part(number: usize, text: &str) -> Part<'_> {
    // A colon after a bracket belongs to an inner part.
    let Some((label, kind)) = text.split_once(": ").filter(|(label, _)| !label.contains(['(', '['])) else {
        return Part { position: number.to_string(), name: None, kind: text };
    };
    match label.split_once(' ') {
        Some((discriminant, name)) => Part { position: discriminant.to_owned(), name: Some(name), kind },
        None => Part { position: number.to_string(), name: Some(label), kind },
    }
}

#[cfg(test)]
mod tests {
    use super::fits;

    #[test]
    fn parts_may_be_renamed_and_variants_added_but_nothing_may_move() {
        for (one, other, expected) in [
            ("text", "text", true),
            ("text", "bytes", false),
            ("reversed text", "text", false),
            ("(text, integer)", "(a: text, b: integer)", true),
            ("(text, integer)", "(text, integer, text)", false),
            ("(a: uuid, b: uuid)", "(a: uuid, c: uuid)", true),
            ("(a: uuid, b: uuid)", "(b: uuid, a: uuid)", false),
            ("(text, (a: date, b: date))", "(text, (b: date, a: date))", false),
            ("[0 A: (), 1 B: (text)]", "[0 A: (), 1 C: (text), 2 D: ()]", true),
            ("[0 A: (), 1 B: ()]", "[0 A: (), 1 C: (), 2 B: ()]", false),
            ("[0 A: (), 1 B: (text)]", "[0 A: (), 1 B: (uuid)]", false),
            ("(optional [0 A: ()], text)", "(optional [0 A: (), 5 B: (x: text, y: text)], text)", true),
            ("[0 A: ()]", "integer", false),
        ] {
            assert_eq!([fits(one, other), fits(other, one)], [expected; 2], "{one} and {other}");
        }
    }
}
