//! Compares the versions of a replicated service. They decide what a change does to the nodes of a cluster.

use super::message::Change;
use super::{Breaks, Effect, Rule, Severity};
use crate::catalogue::extensions::RecordedExtensions;
use crate::compat::contract::{Contract, ServiceContract};

/// The upgrade of one replicated service from the old to the new binary.
pub(super) struct Upgrade<'a> {
    old_service: &'a ServiceContract,
    /// What has become of the service, unless it is gone.
    new_service: Option<&'a ServiceContract>,
    pub(super) old: RecordedExtensions,
    pub(super) new: RecordedExtensions,
}

/// What a change does to a cluster, and what to do about it. No compatibility level makes it less severe.
pub(super) struct ClusterImpact {
    pub(super) severity: Severity,
    pub(super) text: String,
}

impl ClusterImpact {
    pub(super) fn error(text: impl Into<String>) -> Self {
        Self { severity: Severity::Error, text: text.into() }
    }
}

impl<'a> Upgrade<'a> {
    /// The upgrade of `service`, which belongs to `old`. `None` if it is not replicated.
    pub(super) fn new(service: &'a ServiceContract, old: &Contract, new: &'a Contract) -> Option<Self> {
        // `Contract::from_json` has refused invalid extensions.
        let before = old.extensions(service).unwrap_or_default();
        if before == RecordedExtensions::default() && !service.methods.iter().any(|method| method.is_logged) {
            return None;
        }
        // Several traits can share a prefix, and a trait can have another name than it had. So the new service is the
        // first that has: the same name and prefix; one of the methods; the same version name (the prefix, or without
        // one the trait's name); the same name.
        let names = || service.methods.iter().flat_map(|method| method.names());
        let by_methods = || names().find_map(|name| new.method(name)).map(|(service, _)| service);
        let by_version_name = || new.services.iter().find(|other| other.version_name() == service.version_name());
        let same = new.counterpart(service).filter(|other| other.prefix == service.prefix);
        let new_service = same.or_else(by_methods).or_else(by_version_name).or_else(|| new.counterpart(service));
        let after = new_service.and_then(|service| new.extensions(service).ok()).unwrap_or_default();
        Some(Self { old_service: service, new_service, old: before, new: after })
    }

    /// Whether the new binary opens what the old one has stored. If not, no other change matters to a cluster.
    pub(super) fn is_possible(&self) -> bool {
        self.new.oldest <= self.old.version
    }

    /// What is wrong with the versions themselves.
    pub(super) fn changes(&self) -> Vec<(Change, ClusterImpact)> {
        let Some(new_service) = self.new_service else { return Vec::new() };
        let old = &self.old;
        let new = &self.new;
        let service = &self.old_service.name;
        let change =
            |rule, part: &str, what: String| Change::new(rule, Breaks::BACKWARD, &format!("{service}.{part}"), what);
        let old_name = self.old_service.version_name();
        let new_name = new_service.version_name();
        let mut changes = Vec::new();
        // Version 1 is the default for any name, so a new name loses nothing until the version has risen.
        if old.version > 1 && old_name != new_name {
            let what = format!("the name of the version was `{old_name}`, and is `{new_name}`");
            let text =
                "logs and snapshots know the version by its name: keep the prefix, or without one the trait's name";
            let change = change(Rule::Removed, "version", what).was(old_name).became(new_name);
            changes.push((change, ClusterImpact::error(text)));
        }
        if new.version < old.version {
            let change = change(Rule::LevelLowered, "version", "`version` has gone down".to_owned());
            let text = format!(
                "a node refuses a log of version {0}: keep `version = {0}`, or raise it to return to an earlier rule",
                old.version
            );
            changes.push((change.was(old.version).became(new.version), ClusterImpact::error(text)));
        }
        if !self.is_possible() {
            let what = format!("`oldest` is above {}, the version of the old binary", old.version);
            let text = format!(
                "no cluster of the old binary can be upgraded: keep the rules of version {} for one more release",
                old.version
            );
            let change = change(Rule::LevelLowered, "oldest", what).was(old.oldest).became(new.oldest);
            changes.push((change, ClusterImpact::error(text)));
        }
        changes.extend(self.change_of_atomic());
        changes
    }

    /// The finding if the binaries disagree about whether a failed command is undone, in a version that both can run.
    fn change_of_atomic(&self) -> Option<(Change, ClusterImpact)> {
        // For each binary, the first of those versions that is atomic.
        let first_atomic = |since: Option<u32>| {
            let first = since?.max(self.old.oldest).max(self.new.oldest);
            (first <= self.old.version).then_some(first)
        };
        if first_atomic(self.old.atomic_since) == first_atomic(self.new.atomic_since) {
            return None;
        }
        let next = self.old.version + 1;
        let remedy = match self.old.atomic_since {
            Some(since) => format!("keep `atomic_since = {since}`"),
            None => format!("write `version = {}, atomic_since = {next}`", next.max(self.new.version)),
        };
        let path = format!("{}.atomic", self.old_service.name);
        let change =
            Change::new(Rule::CallChanged, Effect::Warns, &path, "failed commands are undone in other versions");
        // Release 0.1.5 has recorded `atomic` only for a service with further options. So an old contract without any
        // does not tell whether the option is new.
        if self.old == RecordedExtensions::default() {
            let text = format!("if `atomic` is new, a replay would store something else: {remedy}");
            return Some((change, ClusterImpact { severity: Severity::Warning, text }));
        }
        Some((change, ClusterImpact::error(format!("a replay would store something else: {remedy}"))))
    }

    /// The finding for a command that has moved to another service, `service`, where `cx.version()` is another number.
    /// `None` if it has not moved, or if its old service was still at version 1.
    pub(super) fn move_to_other_service(
        &self,
        command: &str,
        service: &ServiceContract,
    ) -> Option<(Change, ClusterImpact)> {
        let old_name = self.old_service.version_name();
        let new_name = service.version_name();
        // Services with the same version name share one version. And if the whole service has become `service`, the
        // command has not moved: `changes` reports the new name.
        if self.old.version == 1 || old_name == new_name || self.new_service == Some(service) {
            return None;
        }
        let change = Change::new(Rule::CallChanged, Effect::Warns, command, "the command has moved to another service");
        let text = "old entries would run by the version of that service: leave the command where it was";
        Some((change.was(old_name).became(new_name), ClusterImpact::error(text)))
    }

    /// The impact of something new, which only the entries of a new version may use. If the release raises `version`,
    /// it is a reminder of `severity_if_raised`. If not, it is an error that names the `harm`.
    pub(super) fn needs_version(&self, severity_if_raised: Severity, harm: &str) -> ClusterImpact {
        if self.new.version <= self.old.version {
            return ClusterImpact::error(format!(
                "{harm}: raise `version`, and keep the old rule behind `cx.version()`"
            ));
        }
        let text = format!("keep the old rule while `cx.version()` is below {}", self.old.version + 1);
        ClusterImpact { severity: severity_if_raised, text }
    }

    /// The impact of removing something that only the rules of dropped versions may have needed. If the release raises
    /// `oldest`, it is a warning. If not, it is an error that names the `harm`.
    pub(super) fn needs_oldest(&self, harm: &str) -> ClusterImpact {
        if self.new.oldest <= self.old.oldest {
            return ClusterImpact::error(format!(
                "{harm}: keep it, stop using it in a new `version`, and remove it in the release that raises `oldest` \
                 to that version"
            ));
        }
        let text = format!("make sure that no state or entry of version {} or later needs it", self.new.oldest);
        ClusterImpact { severity: Severity::Warning, text }
    }
}
