//! Compares the fields of a saved state with those that this binary's type has.
//!
//! An *outer* struct is the state itself, or a field of an outer struct. Only their fields are compared, because there
//! are few of those, and each has a name that does not depend on the data.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::{Deserialize, DeserializeOwned, IgnoredAny};

use super::read::{Reader, StructNames, read_noting_structs};
use super::{Error, MAJOR_BITS, byte, major};
use crate::rows::TableId;
use crate::rows::serde_context::referenced_table;

/// What a saved state holds. Each field is named by its path, such as `.shop.orders`.
#[derive(Debug, Default)]
pub struct Survey {
    /// The fields that both the saved state and the type have.
    pub(crate) kept: BTreeSet<String>,
    /// The fields of the type that were not saved.
    pub(crate) new: BTreeSet<String>,
    /// The saved fields with data that the type lacks. A stored table has its data elsewhere, and is not among them.
    pub(crate) dropped: BTreeSet<String>,
    /// All stored tables. One within a dropped field has the name of that.
    pub(crate) tables: BTreeMap<TableId, String>,
}

impl Survey {
    /// Adds the survey of one service's state, whose paths get its name in front.
    pub(crate) fn add_part(&mut self, service: &str, part: Self) {
        let named = |path: String| format!("{service}{path}");
        self.kept.extend(part.kept.into_iter().map(named));
        self.new.extend(part.new.into_iter().map(named));
        self.dropped.extend(part.dropped.into_iter().map(named));
        self.tables.extend(part.tables.into_iter().map(|(table, path)| (table, named(path))));
    }
}

/// Decodes a state without its magic bytes, and surveys it.
pub(super) fn survey<T: DeserializeOwned>(cbor: &[u8]) -> Result<Survey, Error> {
    let structs = read_noting_structs::<T>(cbor)?;
    // The decoding has limited the depth, so this recursion fits the stack too.
    let mut surveyor = Surveyor { reader: Reader::new(cbor), structs, survey: Survey::default() };
    surveyor.item(Place { path: "", key: None, is_dropped: false })?;
    Ok(surveyor.survey)
}

struct Surveyor<'de> {
    reader: Reader<'de>,
    structs: StructNames,
    survey: Survey,
}

/// Where an item is.
#[derive(Clone, Copy)]
struct Place<'a> {
    /// The innermost field of an outer struct.
    path: &'a str,
    /// The innermost key within that, if it is a text.
    key: Option<&'a str>,
    is_dropped: bool,
}

impl<'de> Surveyor<'de> {
    /// Consumes the next item, and notes the structs and the tables in it.
    fn item(&mut self, place: Place<'_>) -> Result<(), Error> {
        if let Some(expected) = self.structs.get(&self.reader.rest().len()).copied()
            && self.reader.take_if(byte::MAP)
        {
            return self.outer_struct(place.path, expected);
        }
        if self.reader.take_if(byte::MAP) {
            while !self.reader.take_if(byte::END) {
                let key = self.text_or_skip()?;
                self.item(Place { key: key.or(place.key), ..place })?;
            }
        } else if self.reader.take_if(byte::ARRAY) {
            while !self.reader.take_if(byte::END) {
                self.item(place)?;
            }
        } else if let Some(table) = self.text_or_skip()?.and_then(referenced_table) {
            let name = match place.key {
                Some(key) if !place.is_dropped => format!("{}.{key}", place.path),
                Some(_) | None => place.path.to_owned(),
            };
            self.survey.tables.insert(table, name);
        }
        Ok(())
    }

    /// Consumes the fields of an outer struct, and its end.
    fn outer_struct(&mut self, path: &str, expected: &[&str]) -> Result<(), Error> {
        let mut unsaved = BTreeSet::from_iter(expected.iter().copied());
        while !self.reader.take_if(byte::END) {
            let name = self.text_or_skip()?.unwrap_or_default();
            let field = format!("{path}.{name}");
            let is_dropped = !expected.contains(&name);
            let has_data = has_data(self.reader.rest());
            self.item(Place { path: &field, key: None, is_dropped })?;
            if !is_dropped {
                unsaved.remove(name);
                self.survey.kept.insert(field);
            } else if has_data {
                self.survey.dropped.insert(field);
            }
        }
        self.survey.new.extend(unsaved.into_iter().map(|name| format!("{path}.{name}")));
        Ok(())
    }

    /// Consumes the next item, and returns it if it is a text.
    fn text_or_skip(&mut self) -> Result<Option<&'de str>, Error> {
        if self.reader.peek()? & MAJOR_BITS == major::TEXT {
            return Deserialize::deserialize(&mut self.reader).map(Some);
        }
        IgnoredAny::deserialize(&mut self.reader)?;
        Ok(None)
    }
}

/// Whether the item with which these bytes begin is neither zero, false, null nor empty, nor stands for a table.
fn has_data(cbor: &[u8]) -> bool {
    match cbor {
        // A first byte that is only a major type has the argument 0: the number zero, or a length of zero.
        [major::UNSIGNED | major::BYTES | major::TEXT | byte::FALSE | byte::NULL | byte::UNDEFINED, ..]
        | [byte::ARRAY | byte::MAP, byte::END, ..]
        | [byte::F32, 0, 0, 0, 0, ..]
        | [byte::F64, 0, 0, 0, 0, 0, 0, 0, 0, ..] => false,
        _ => <&str>::deserialize(&mut Reader::new(cbor)).ok().and_then(referenced_table).is_none(),
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;
    use crate::rsm::machine::cbor::write::write_after;

    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct State {
        #[serde(alias = "total")]
        count: u64,
        inner: Option<Box<State>>,
        list: Vec<State>,
    }

    #[test]
    fn only_data_in_outer_structs_counts_as_dropped() {
        let table = "keep this a `Table`: its rows are on disk, as table 7";
        for (saved, dropped, table_name) in [
            (json!({ "total": 5, "a": 0, "b": [], "c": "", "d": null, "e": 0.0, "f": {} }), "", None),
            (json!({ "a": 1, "b": [0], "c": "x", "d": true }), ".a .b .c .d", None),
            (json!({ "inner": { "a": 1 }, "list": [{ "b": 1 }] }), ".inner.a", None),
            (json!({ "notes": table }), "", Some(".notes")),
            (json!({ "sites": { "ada": table } }), ".sites", Some(".sites")),
            (json!({ "list": [{ "notes": table }] }), "", Some(".list.notes")),
        ] {
            let found = survey::<State>(&write_after(Vec::new(), &saved).unwrap()).unwrap();
            assert_eq!(Vec::from_iter(found.dropped).join(" "), dropped, "{saved}");
            assert_eq!(found.tables.get(&7).map(String::as_str), table_name, "{saved}");
        }
    }
}
