//! Decides whether a binary may continue from a state that has data for which it has no field.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use super::dyn_machine::CheckedSnapshot;
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::version::{TABLE, Versions};

/// What an operator has said about dropping data.
#[derive(Clone, Default)]
pub(in crate::rsm) struct DropRules {
    /// The fields whose data may go.
    pub(in crate::rsm) declared: BTreeSet<String>,
    pub(in crate::rsm) holds_version: bool,
}

/// The tables and the outermost fields of one binary. The applied marker saves this, so its own names are stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct KnownFields {
    pub(in crate::rsm) with_data: BTreeSet<String>,
    empty: BTreeSet<String>,
    /// Those of both that are tables.
    tables: BTreeSet<String>,
}

impl KnownFields {
    pub(in crate::rsm) fn new(binary: &SupportedVersions, names_with_data: &BTreeSet<String>) -> Self {
        let names = binary.named_fields().map(str::to_owned);
        let (with_data, empty) = names.partition(|name| names_with_data.contains(name));
        Self { with_data, empty, tables: binary.tables().map(str::to_owned).collect() }
    }

    /// Counts each table as having data whose version has risen, so that all members have had it: other nodes may have
    /// rows that this one has yet to receive. A rollback never lacks such a table, whereas it must be free to drop the
    /// empty ones of a held release.
    pub(in crate::rsm) fn assume_rows(&mut self, versions: &Versions) {
        for table in &self.tables {
            if versions.get(&format!("{TABLE}{table}")) > 1 {
                self.empty.remove(table);
                self.with_data.insert(table.clone());
            }
        }
    }

    fn has(&self, name: &str) -> bool {
        self.with_data.contains(name) || self.empty.contains(name)
    }
}

/// Why a binary must not drop the data of a field.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "this binary lacks {}, and would drop that data. {cause}. Nothing was changed: if the field was renamed, keep its \
     stored name with `#[serde(rename = \"{}\")]`. To drop the data, start with `--drop-field {}`, or with \
     `NodeConfig::drop_field`",
    field.describe(),
    Excerpt(field.name.rsplit('.').next().unwrap_or_default()),
    Excerpt(&field.name)
)]
pub(in crate::rsm) struct DropRefusal {
    field: Dropped,
    cause: DropCause,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum DropCause {
    #[error("It has the new field `{0}`, which looks like a rename")]
    LooksRenamed(String),
    #[error("The version is held, but a rollback would not bring that back")]
    VersionIsHeld,
}

/// A field with data that this binary lacks.
#[derive(Clone, Debug, PartialEq)]
struct Dropped {
    name: String,
    /// `None` unless it is a table of the snapshot.
    rows: Option<u64>,
    /// A field of this binary that may be the same under another name.
    new_name: Option<String>,
}

impl DropRules {
    /// Checks that a binary would drop nothing by accident, of a snapshot or of the fields of the previous binary. Logs
    /// what it would drop, and returns the names.
    pub(in crate::rsm) fn check(
        &self,
        snapshot: Option<&CheckedSnapshot>,
        previous: &KnownFields,
        binary: &SupportedVersions,
    ) -> Result<BTreeSet<String>, DropRefusal> {
        let mut dropped = snapshot.map_or(Vec::new(), |snapshot| dropped_fields(snapshot, binary));
        // The snapshot knows better: the number of rows, and whether serde reads the field under an alias.
        let is_in_snapshot = |name: &String| {
            snapshot.is_some_and(|snapshot| snapshot.survey.kept.contains(name) || snapshot.survey.new.contains(name))
                || dropped.iter().any(|field| field.name == *name)
        };
        let mut unsaved = dropped_since_snapshot(previous, binary);
        unsaved.retain(|field| !is_in_snapshot(&field.name));
        dropped.extend(unsaved);
        if let Some(refusal) = dropped.iter().find_map(|field| self.refusal(field)) {
            return Err(refusal);
        }
        for field in &dropped {
            tracing::warn!("this binary lacks {}, so its next snapshot drops that data", field.describe());
        }
        Ok(dropped.into_iter().map(|field| field.name).collect())
    }

    /// Why a field must not be dropped. `None` if it may.
    fn refusal(&self, field: &Dropped) -> Option<DropRefusal> {
        if self.declared.contains(&field.name) {
            return None;
        }
        let cause = match &field.new_name {
            Some(new_name) => DropCause::LooksRenamed(new_name.clone()),
            None if self.holds_version => DropCause::VersionIsHeld,
            None => return None,
        };
        Some(DropRefusal { field: field.clone(), cause })
    }
}

impl Dropped {
    fn describe(&self) -> String {
        let name = Excerpt(&self.name);
        match self.rows {
            Some(rows) => format!("the table `{name}`, which has {rows} rows"),
            None => format!("the field `{name}`, which may have data"),
        }
    }
}

/// The fields with data that the previous binary had, and that this one lacks. Their data may be only in the log.
fn dropped_since_snapshot(previous: &KnownFields, binary: &SupportedVersions) -> Vec<Dropped> {
    let own_fields: BTreeSet<&str> = binary.named_fields().collect();
    let own_tables: BTreeSet<&str> = binary.tables().collect();
    let mut dropped = Vec::new();
    for name in previous.with_data.iter().filter(|name| !binary.has_field(name)) {
        // The names of a service that was renamed cannot be compared.
        let is_renamed = !own_fields.is_empty() && !own_fields.iter().any(|field| is_same_service(field, name));
        if is_renamed {
            continue;
        }
        let candidates = if previous.tables.contains(name) { &own_tables } else { &own_fields };
        let new_name = candidates.iter().copied().find(|new| !previous.has(new) && is_same_service(new, name));
        dropped.push(Dropped { name: name.clone(), rows: None, new_name: new_name.map(str::to_owned) });
    }
    dropped
}

/// Data cannot move to another service by a rename.
fn is_same_service(one: &str, other: &str) -> bool {
    one.split('.').next() == other.split('.').next()
}

fn dropped_fields(snapshot: &CheckedSnapshot, binary: &SupportedVersions) -> Vec<Dropped> {
    let CheckedSnapshot { survey, versions, .. } = snapshot;
    // A table that was a map, or has a version, is not new.
    let is_new = |table: &&str| versions.get(&format!("{TABLE}{table}")) == 1 && !survey.kept.contains(*table);
    let new_table = binary.tables().find(is_new);

    let mut dropped = Vec::new();
    for (name, rows) in snapshot.unknown_tables() {
        dropped.push(Dropped { name: name.clone(), rows: Some(rows), new_name: new_table.map(str::to_owned) });
    }
    for name in &survey.dropped {
        let new_name = survey.new.iter().find(|new| is_same_service(new, name));
        dropped.push(Dropped { name: name.clone(), rows: None, new_name: new_name.cloned() });
    }
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_dropped_only_by_a_plain_or_a_declared_removal() {
        for (new_name, holds_version, declared, expected) in [
            (None, false, "", None),
            (None, true, "", Some(DropCause::VersionIsHeld)),
            (Some("a.memos"), false, "", Some(DropCause::LooksRenamed("a.memos".to_owned()))),
            (Some("a.memos"), false, "a.other", Some(DropCause::LooksRenamed("a.memos".to_owned()))),
            (Some("a.memos"), true, "a.notes", None),
        ] {
            let field = Dropped { name: "a.notes".to_owned(), rows: Some(3), new_name: new_name.map(str::to_owned) };
            let refusal = DropRules { declared: [declared.to_owned()].into(), holds_version }.refusal(&field);
            assert_eq!(refusal.map(|refusal| refusal.cause), expected, "{new_name:?}, {declared}");
        }
    }

    #[test]
    fn a_refusal_gives_the_stored_name_without_its_service() {
        let field = Dropped { name: "a.notes".to_owned(), rows: None, new_name: None };
        let text = DropRefusal { field, cause: DropCause::VersionIsHeld }.to_string();
        assert!(text.contains("#[serde(rename = \"notes\")]") && text.contains("--drop-field a.notes"), "{text}");
    }
}
