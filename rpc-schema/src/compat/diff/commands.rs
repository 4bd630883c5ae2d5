//! What a change of a command does to a cluster.
//!
//! The new binary replays the calls that the old one has logged, and during an upgrade both apply every new call. So
//! both must read the same arguments. Nodes also compare the replies of commands, and one that differs stops. They
//! ignore texts in errors, the widths of integers, and fields that only one of them has.
//!
//! In the impacts, `needs_version` means that a change is an error unless the release raises `version`, and
//! `needs_oldest` that it is one unless the release raises `oldest`. `Breaks::backward` means that the new binary
//! cannot read old calls, and `forward` that the old one cannot read new calls.

use super::message::{Change, Detail};
use super::versions::{ClusterImpact, Upgrade};
use super::{Effect, Rule, Severity};
use crate::compat::contract::{MethodContract, ServiceContract};

/// The part of a method that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// Its names, or its being a command.
    Name,
    Arguments,
    Reply,
    Error,
}

const UNREADABLE_LOG: &str = "a node of the new version cannot read such calls in its log";
const NEW_COMMAND: &str = "keep this command as it was, and add a new command";

impl Upgrade<'_> {
    /// What a change of a command does to a cluster. `None` if the nodes are not affected.
    pub(super) fn command_impact(&self, part: Part, change: &Change) -> Option<ClusterImpact> {
        match part {
            _ if change.detail == Detail::Protobuf => None,
            // The command has lost a name, is gone, or is no longer a command.
            Part::Name => Some(ClusterImpact::error(format!(
                "{UNREADABLE_LOG}: keep it for as long as a log can hold them, and mark it `deprecated`"
            ))),
            Part::Arguments => self.arguments_impact(change),
            // Strings in errors are not compared.
            Part::Error if change.detail == Detail::TextFormat => None,
            Part::Reply | Part::Error => self.reply_impact(change),
        }
    }

    /// The impact of a change of the arguments, or `None` if it is harmless. The first arm that matches counts.
    fn arguments_impact(&self, change: &Change) -> Option<ClusterImpact> {
        let breaks = change.effect.breaks();
        let needs_new_command = |harm: &str| ClusterImpact::error(format!("{harm}: {NEW_COMMAND}"));
        Some(match change.rule {
            _ if breaks.backward => needs_new_command(UNREADABLE_LOG),
            // Most bounds are only documented, and parsing does not enforce them.
            Rule::BoundsLoosened => {
                self.needs_version(Severity::Warning, "old nodes may treat the new values otherwise")
            }
            Rule::VariantAdded if breaks.forward || matches!(change.detail, Detail::Since(_)) => {
                self.needs_mark(change)
            }
            _ if breaks.forward => needs_new_command("old nodes cannot read new calls, whatever the version"),
            Rule::OptionalFieldAdded | Rule::VariantAdded => {
                self.needs_version(Severity::Note, "old nodes ignore it, so the states would differ")
            }
            Rule::FieldRemoved => self.needs_oldest("old entries would run without it"),
            // The two defaults only look different, for example because a struct has gained a field.
            Rule::DefaultChanged if change.detail == Detail::Presence => return None,
            Rule::VariantRemoved | Rule::DefaultChanged => needs_new_command("old entries would do something else"),
            // `Range` means that each value keeps its form, as in an integer of another width.
            Rule::FormatChanged if change.detail != Detail::Range => {
                needs_new_command("old and new nodes may read a call differently")
            }
            _ => return None,
        })
    }

    /// The impact of a new variant in the arguments. The leader keeps it out of the log until the version in its mark
    /// is in force, so that must be one which the old binary lacks, and the new one has.
    fn needs_mark(&self, change: &Change) -> ClusterImpact {
        let next = self.old.version + 1;
        if let Detail::Since(since) = change.detail
            && (next..=self.new.version).contains(&since)
        {
            let text = format!("the leader refuses calls with it until version {since} is in force");
            return ClusterImpact { severity: Severity::Note, text };
        }
        let version = next.max(self.new.version);
        ClusterImpact::error(format!(
            "old nodes cannot read calls with it: set `version = {version}`, and mark the variant with \
             `#[schemars(extend(\"x-since\" = {version}))]`. In an untagged enum or the key of a map, {NEW_COMMAND}"
        ))
    }

    /// The impact of a change of the reply or of the method's own error, or `None` if it is harmless.
    fn reply_impact(&self, change: &Change) -> Option<ClusterImpact> {
        const DIFFERS: &str = "a node stops if it answers an entry otherwise than the others";
        // Each value keeps its form, and only its range or the presence of a field differs. Nodes compare neither.
        if matches!(change.detail, Detail::Range | Detail::Presence) {
            return None;
        }
        Some(match change.rule {
            // Nodes ignore fields that only one of them has, and bounds change no value.
            Rule::RequiredFieldAdded
            | Rule::OptionalFieldAdded
            | Rule::FieldRemoved
            | Rule::FieldRenamed
            | Rule::BoundsTightened
            | Rule::BoundsLoosened => return None,
            // The enum is no longer open, which only readers notice.
            Rule::VariantRemoved if change.effect == Effect::Warns => return None,
            Rule::VariantAdded => self.needs_version(Severity::Note, DIFFERS),
            // The command has gained an error of its own. The next arm is for one that has lost it.
            Rule::ErrorChanged if change.old.as_deref() == Some(NO_ERROR) => {
                self.needs_version(Severity::Warning, DIFFERS)
            }
            Rule::VariantRemoved | Rule::ErrorChanged => self.needs_oldest("old entries must still give it"),
            _ => ClusterImpact::error(format!("{DIFFERS}, and old entries must give the old reply: {NEW_COMMAND}")),
        })
    }

    /// The changes of a command that its schemas do not show. `new` belongs to `service`.
    pub(super) fn changes_beyond_schemas(
        &self,
        old: &MethodContract,
        new: &MethodContract,
        service: &ServiceContract,
    ) -> Vec<(Change, ClusterImpact)> {
        let mut changes = self.changed_codes(old, new);
        changes.extend(self.move_to_other_service(&old.name, service));
        changes
    }

    /// The variants of a command's own error that have another code.
    fn changed_codes(&self, old: &MethodContract, new: &MethodContract) -> Vec<(Change, ClusterImpact)> {
        let mut changes = Vec::new();
        let Some(old_codes) = self.old.codes.get(&old.name) else { return changes };
        let Some(new_codes) = self.new.codes.get(&new.name) else { return changes };
        for (variant, old_code) in old_codes {
            let Some(new_code) = new_codes.get(variant) else { continue };
            if new_code == old_code {
                continue;
            }
            // An error whose JSON names no variant, such as a struct of two fields, has its code under the empty name.
            let slash = if variant.is_empty() { "" } else { "/" };
            let path = format!("{}.error{slash}{variant}", old.name);
            let change = Change::new(Rule::ErrorChanged, Effect::Warns, &path, "the error has another code");
            let text = "nodes compare the codes of errors, also of old entries: keep the code, and add a variant for a \
                new `version`";
            changes.push((change.was(old_code).became(new_code), ClusterImpact::error(text)));
        }
        changes
    }
}

/// How a finding describes a method without an error of its own.
pub(super) const NO_ERROR: &str = "none";
