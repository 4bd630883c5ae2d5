//! What a change of a replicated state does to a cluster.
//!
//! The new binary must read the snapshots of the old one, and lose nothing. Until the version rises, the old binary
//! must also read those of the new one: it receives them from upgraded nodes, and finds them after a rollback.
//!
//! In the impacts, `needs_version` means that a change is an error unless the release raises `version`, and
//! `needs_oldest` that it is one unless the release raises `oldest`.

use super::message::{Change, Detail, MessageDiff, Role, Types, Wire};
use super::versions::{ClusterImpact, Upgrade};
use super::{Breaks, Effect, Rule, Severity};
use crate::catalogue::extensions::{State, StateSchema};

const NEW_FIELD: &str = "keep the field as it was, add another one with `#[serde(default)]`, and fill that in the \
    upgrade method of a new `version`";
const OLD_CANNOT_READ: &str = "the old binary cannot read new snapshots";

impl Upgrade<'_> {
    /// The changes of the state that matter. `path` names the state.
    pub(super) fn state_changes(&self, path: &str) -> Vec<(Change, ClusterImpact)> {
        match (&self.old.state, &self.new.state) {
            (Some(old), Some(new)) if old != new => self.stored_type_changes(path, old, new),
            (Some(_), None) => {
                let change = Change::new(Rule::LevelLowered, Effect::Forbidden, path, "the option `state` is gone");
                vec![(change, ClusterImpact::error("nothing checks that snapshots stay readable: name the type again"))]
            }
            _ => Vec::new(),
        }
    }

    /// The changes of the timers that matter.
    pub(super) fn timer_changes(&self) -> Vec<(Change, ClusterImpact)> {
        let mut changes = Vec::new();
        for (name, old) in &self.old.timers {
            match self.new.timers.get(name) {
                Some(new) if new == old => {}
                Some(new) => changes.extend(self.stored_type_changes(name, old, new)),
                None => {
                    let change = Change::new(Rule::Removed, Breaks::BACKWARD, name, "the timer or task is gone");
                    changes.push((change, self.needs_oldest("a pending one would stop every node")));
                }
            }
        }
        for name in self.new.timers.keys().filter(|name| !self.old.timers.contains_key(*name)) {
            let change = Change::new(Rule::CallChanged, Breaks::FORWARD, name, "the timer or task is new");
            changes.push((change, self.needs_version(Severity::Note, "the old binary neither starts nor runs it")));
        }
        changes
    }

    /// The changes of a type that snapshots hold.
    fn stored_type_changes(&self, path: &str, old: &State, new: &State) -> Vec<(Change, ClusterImpact)> {
        let mut changes = self.changes_for_old_snapshots(path, old, new);
        let mut more = self.changes_for_new_snapshots(path, old, new);
        // One finding for each path is enough.
        more.retain(|(change, _)| changes.iter().all(|(known, _)| known.path != change.path));
        changes.append(&mut more);
        changes
    }

    /// The changes that matter when the new binary reads an old snapshot. The new binary must accept all that the old
    /// one reads, not only what the old one writes, because a node may still have a snapshot of an earlier release.
    fn changes_for_old_snapshots(&self, path: &str, old: &State, new: &State) -> Vec<(Change, ClusterImpact)> {
        let mut changes = Vec::new();
        // An old snapshot is like a request from an old client: the new binary must accept it.
        for change in compare(Role::Request, path, &old.read, &new.read) {
            if let Some(impact) = self.reading_impact(&change) {
                changes.push((change, impact));
            }
        }
        changes
    }

    /// What a change does when the new binary reads an old snapshot. `None` if it is harmless. The first arm that
    /// matches counts.
    ///
    /// `breaks.backward` means that the new binary cannot read old snapshots, and `forward` the reverse. The detail
    /// `Presence` means that only the presence of fields differs, and `Range` that each value keeps its form.
    fn reading_impact(&self, change: &Change) -> Option<ClusterImpact> {
        const UNREADABLE: &str = "the new binary cannot read old snapshots";
        let breaks = change.effect.breaks();
        let error = |harm: &str, remedy: &str| ClusterImpact::error(format!("{harm}: {remedy}"));
        Some(match change.rule {
            Rule::StructureChanged if change.detail == Detail::TableKey => error(
                "a node refuses the stored table",
                "keep the key as it was and add variants last, or move the rows to a new table",
            ),
            Rule::FieldRenamed => error(
                "snapshots hold the name, and both binaries must read them",
                "keep it with `#[serde(rename = \"..\")]`",
            ),
            Rule::RequiredFieldAdded => error(UNREADABLE, "give the field `#[serde(default)]`"),
            Rule::MadeRequired if change.detail == Detail::Presence => error(UNREADABLE, "keep `#[serde(default)]`"),
            Rule::VariantRemoved => self.needs_oldest("old snapshots may hold it"),
            Rule::Closed if change.detail == Detail::Presence => error(UNREADABLE, "remove `deny_unknown_fields`"),
            Rule::FieldRemoved if breaks.backward => error(UNREADABLE, "remove `deny_unknown_fields` first"),
            _ if change.detail == Detail::MapKey => error(UNREADABLE, NEW_FIELD),
            Rule::Undecided => error("old snapshots may be unreadable", NEW_FIELD),
            _ if breaks.backward => error(UNREADABLE, NEW_FIELD),
            Rule::FieldRemoved if breaks.forward => error(
                &format!("its data is dropped, and {OLD_CANNOT_READ}"),
                "give the field `#[serde(default)]`, stop using it in a new `version`, and remove it in the release \
                 that raises `oldest` to that version",
            ),
            Rule::FieldRemoved => self.needs_oldest("its data is dropped without an error"),
            Rule::DefaultChanged if change.detail != Detail::Presence => error(
                "a node that loads a snapshot without the field gets another state than its peers",
                "keep the default, and set the value in the upgrade method of a new `version`",
            ),
            Rule::FormatChanged if change.detail != Detail::Range => {
                error("the binaries may read a snapshot differently", NEW_FIELD)
            }
            _ => return None,
        })
    }

    /// The changes that matter when the old binary reads a new snapshot, as an old client reads a new server's
    /// response. It compares what the old binary reads with what the new one writes.
    fn changes_for_new_snapshots(&self, path: &str, old: &State, new: &State) -> Vec<(Change, ClusterImpact)> {
        // A type with its own conversions may have two schemas that do not seem to fit each other. Mismatches that the
        // old binary has with itself are not changes.
        let old_mismatches = compare(Role::Response, path, &old.read, old.written());
        let mut changes = Vec::new();
        for change in compare(Role::Response, path, &old.read, new.written()) {
            let is_same =
                |known: &Change| known.rule == change.rule && known.path == change.path && known.new == change.new;
            if old_mismatches.iter().any(is_same) {
                continue;
            }
            if let Some(impact) = self.writing_impact(&change) {
                // In a report, "forward" is the direction in which an old binary reads new data.
                changes.push((Change { effect: Breaks::FORWARD.into(), ..change }, impact));
            }
        }
        changes
    }

    /// What a change does when the old binary reads a new snapshot. `None` if it is harmless. A new version helps if
    /// the new binary can avoid the change by not storing certain values.
    ///
    /// The snapshot was compared as a response, so `backward` means that the old binary cannot read it. The detail
    /// `Presence` means that only the presence of fields differs, and `NumberForm` that a number is written otherwise,
    /// such as an integer as a float.
    fn writing_impact(&self, change: &Change) -> Option<ClusterImpact> {
        let error = |remedy: &str| ClusterImpact::error(format!("{OLD_CANNOT_READ}, whatever the version: {remedy}"));
        Some(match change.rule {
            // An open enum reads the variant, but forgets it.
            Rule::VariantAdded => self.needs_version(Severity::Note, "the old binary cannot read it in a snapshot"),
            _ if !change.effect.breaks().backward => return None,
            // The old binary refuses unknown fields, and each of them is a finding of its own.
            Rule::Opened if change.detail == Detail::Presence => return None,
            Rule::RequiredFieldAdded => error("remove `deny_unknown_fields` one release earlier"),
            Rule::MadeOptional if change.detail == Detail::Presence => error("always write the field"),
            Rule::TypeWidened if change.detail == Detail::NumberForm => error(NEW_FIELD),
            Rule::OptionalFieldAdded | Rule::MadeOptional | Rule::TypeWidened | Rule::BoundsLoosened => {
                self.needs_version(Severity::Note, "the old binary cannot read the new values in a snapshot")
            }
            _ => error(NEW_FIELD),
        })
    }
}

fn compare(role: Role, path: &str, old: &StateSchema, new: &StateSchema) -> Vec<Change> {
    let old_types = Types::new(&old.types);
    let new_types = Types::new(&new.types);
    MessageDiff::compare(role, Wire::Json, path, (&old.schema, &old_types), (&new.schema, &new_types))
}
