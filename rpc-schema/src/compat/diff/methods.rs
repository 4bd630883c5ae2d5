//! Compares services and methods: their names, whether calls may be repeated, and their messages.
//!
//! The *level* of a service is the compatibility that it promises (`compat`). A *command* is a method of a replicated
//! service whose calls are in the log. An `Upgrade` judges what a change does to a cluster of such a service.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::Value;

use super::commands::{NO_ERROR, Part};
use super::message::{Change, Detail, MessageDiff, Role, Types, Wire};
use super::versions::{ClusterImpact, Upgrade};
use super::{Breaks, Effect, Finding, History, Rule};
use crate::Compat;
use crate::compat::contract::{Contract, MethodContract, ServiceContract};
use crate::references::target;

/// For how many releases a method should be deprecated before it is removed.
const DEPRECATED_RELEASES_MIN: usize = 2;

/// What changed from `old` to `new`: first in the order of the old services and methods, then what is new.
///
/// The level that a service promised in `old` decides how severe a finding is; for a new service, its own level.
pub fn compare(old: &Contract, new: &Contract, history: &History) -> Vec<Finding> {
    let old_types = &Types::new(&old.types);
    let new_types = &Types::new(&new.types);
    let mut comparison = Comparison { old, new, old_types, new_types, history, findings: Vec::new() };
    for service in &old.services {
        comparison.compare_old_service(service);
    }
    for service in &new.services {
        comparison.report_additions(service);
    }
    comparison.findings
}

struct Comparison<'a> {
    old: &'a Contract,
    new: &'a Contract,
    old_types: &'a Types<'a>,
    new_types: &'a Types<'a>,
    history: &'a History,
    findings: Vec<Finding>,
}

/// What a finding is about.
#[derive(Clone, Copy)]
struct Subject<'a> {
    service: &'a str,
    level: Compat,
    /// How the callers of the old service reach it.
    wire: Wire,
    method: Option<&'a str>,
    /// The upgrade of the service, if the subject has commands whose calls the new binary finds in a log.
    upgrade: Option<&'a Upgrade<'a>>,
}

impl Comparison<'_> {
    /// Reports what has become of a service of the old contract: of its level, reserved names, tools and gRPC form, of
    /// its versions, state and timers if it is replicated, and of each method.
    fn compare_old_service(&mut self, service: &ServiceContract) {
        let has_grpc = self.old.protocols(service).is_ok_and(|protocols| protocols.grpc.is_some());
        let wire = if has_grpc { Wire::JsonAndProtobuf } else { Wire::Json };
        let subject = Subject { service: &service.name, level: service.compat, wire, method: None, upgrade: None };
        self.check_level(subject, service);
        self.check_reserved(subject, service);
        let tools = super::protocols::tool_changes(service, self.old, self.new);
        for change in super::protocols::changes(service, self.old, self.new).into_iter().chain(tools) {
            self.report(subject, change);
        }
        // `None` unless the service is replicated. Its `changes` are the mistakes in the version numbers themselves.
        let upgrade = Upgrade::new(service, self.old, self.new);
        if let Some(upgrade) = &upgrade {
            self.report_for_cluster(subject, upgrade.changes());
        }
        // If no cluster can be upgraded at all, that has just been reported, and further effects on one do not matter.
        let upgrade = upgrade.as_ref().filter(|upgrade| upgrade.is_possible());
        if self.is_gone(service) {
            let what = format!("the service `{}` is gone with all its methods", service.name);
            let change = Change::new(Rule::Removed, Breaks::BACKWARD, &service.name, what);
            let has_commands = service.methods.iter().any(|method| method.is_logged);
            let upgrade = if has_commands { upgrade } else { None };
            self.report_part(Subject { upgrade, ..subject }, Part::Name, change.was(&service.name));
            for method in &service.methods {
                self.check_deprecation(Subject { method: Some(&method.name), ..subject }, method);
            }
            return;
        }
        if let Some(upgrade) = upgrade {
            self.report_for_cluster(subject, upgrade.state_changes(&format!("{}.state", service.name)));
            self.report_for_cluster(subject, upgrade.timer_changes());
        }
        for method in &service.methods {
            let upgrade = if method.is_logged { upgrade } else { None };
            self.compare_old_method(Subject { method: Some(&method.name), upgrade, ..subject }, method);
        }
    }

    /// Whether an old service had methods, and the new contract has neither its name nor any of theirs.
    fn is_gone(&self, service: &ServiceContract) -> bool {
        if service.methods.is_empty() || self.new.service(&service.name).is_some() {
            return false;
        }
        service.methods.iter().flat_map(MethodContract::names).all(|name| self.new.method(name).is_none())
    }

    /// Reports each name of an old method (its wire name and aliases) that the new contract lacks. If one of them still
    /// reaches a method, compares the two. If none does, warns if the method was removed soon after its deprecation.
    fn compare_old_method(&mut self, subject: Subject<'_>, method: &MethodContract) {
        let gone: Vec<&str> = method.names().filter(|name| self.new.method(name).is_none()).collect();
        for name in &gone {
            let what = if gone.len() == method.names().count() {
                format!("the method `{name}` is gone")
            } else {
                format!("the name `{name}` does not reach the method any more")
            };
            let change = Change::new(Rule::Removed, Breaks::BACKWARD, name, what);
            self.report_part(subject, Part::Name, change.was(name));
        }
        match method.names().find_map(|name| self.new.method(name)) {
            Some((new_service, new)) => {
                // The first has the stricter rules for the commands of a replicated service, and ignores other methods.
                // The second has the rules for all methods.
                self.compare_command(subject, method, new, new_service);
                self.compare_method(subject, method, new);
            }
            None => self.check_deprecation(subject, method),
        }
    }

    /// Reports a service that promises less compatibility than it did. If no new service has its name, the lowest level
    /// among the services that now have its methods counts.
    fn check_level(&mut self, subject: Subject<'_>, service: &ServiceContract) {
        let strictness = |level: Compat| match level {
            Compat::None => 0,
            Compat::Backward => 1,
            Compat::Full => 2,
        };
        let by_methods = || {
            let names = service.methods.iter().flat_map(MethodContract::names);
            names.filter_map(|name| self.new.method(name)).map(|(service, _)| service.compat)
        };
        let level = match self.new.counterpart(service) {
            Some(service) => Some(service.compat),
            None => by_methods().min_by_key(|level| strictness(*level)),
        };
        if let Some(level) = level.filter(|level| strictness(*level) < strictness(service.compat)) {
            let what = format!("`{}` promises less than it did", service.name);
            let change = Change::new(Rule::LevelLowered, Effect::Forbidden, &service.name, what);
            self.report(subject, change.was(service.compat.as_str()).became(level.as_str()));
        }
    }

    /// Reports each name that the old `service` has reserved, and that is now in use or no longer reserved.
    fn check_reserved(&mut self, subject: Subject<'_>, service: &ServiceContract) {
        for name in &service.reserved {
            let what = match self.new.method(name) {
                Some((_, method)) => {
                    format!("the reserved name `{name}` is used by the method `{}`", method.name)
                }
                None if self.new.services.iter().any(|service| service.reserved.contains(name)) => continue,
                None => format!("`{name}` is not reserved any more"),
            };
            self.report(subject, Change::new(Rule::ReservedName, Effect::Forbidden, name, what).was(name));
        }
    }

    /// Warns if a method is removed soon after its deprecation.
    fn check_deprecation(&mut self, subject: Subject<'_>, method: &MethodContract) {
        let Some(reason) = &method.deprecated else { return };
        let what = match self.history.deprecated_releases.get(&method.name) {
            Some(releases) if *releases >= DEPRECATED_RELEASES_MIN => return,
            Some(releases) => format!(
                "`{}` was deprecated in {releases} of the {DEPRECATED_RELEASES_MIN} releases that clients are given",
                method.name
            ),
            None => format!("for how many releases `{}` has been deprecated is not known", method.name),
        };
        let change = Change::new(Rule::DeprecatedBriefly, Effect::Warns, &method.name, what);
        self.report(subject, change.was(reason));
    }

    /// Reports what a service of the new contract adds: itself or some methods, and names of removed methods that it
    /// uses again.
    fn report_additions(&mut self, service: &ServiceContract) {
        let reaches_old = |method: &MethodContract| method.names().any(|name| self.old.method(name).is_some());
        let is_new = !service.methods.iter().any(reaches_old) && self.old.service(&service.name).is_none();
        let promised = self.old.counterpart(service).map_or(service.compat, |old| old.compat);
        let subject =
            Subject { service: &service.name, level: promised, wire: Wire::Json, method: None, upgrade: None };
        for name in service.methods.iter().flat_map(MethodContract::names) {
            if self.history.reserved.contains(name) && self.old.method(name).is_none() {
                let what = format!("`{name}` was the name of a method that was removed, and is used again");
                self.report(subject, Change::new(Rule::ReservedName, Effect::Forbidden, name, what).was(name));
            }
        }
        let added = |name: &String, what| Change::new(Rule::Added, Breaks::FORWARD, name, what).became(name);
        if is_new && !service.methods.is_empty() {
            let what = format!("the service `{}` is new", service.name);
            return self.report(subject, added(&service.name, what));
        }
        for method in service.methods.iter().filter(|method| self.old.method(&method.name).is_none()) {
            let before = method.aliases.iter().find(|alias| self.old.method(alias).is_some());
            let what = match before {
                Some(before) => format!("`{}` is the new name of `{before}`", method.name),
                None => format!("the method `{}` is new", method.name),
            };
            self.report(Subject { method: Some(&method.name), ..subject }, added(&method.name, what));
        }
    }

    /// Reports a command that is no longer one, has other error codes, or has moved to another service. `new` belongs
    /// to `service`. Does nothing unless the subject has an upgrade.
    fn compare_command(
        &mut self,
        subject: Subject<'_>,
        old: &MethodContract,
        new: &MethodContract,
        service: &ServiceContract,
    ) {
        let Some(upgrade) = subject.upgrade else { return };
        if !new.is_logged {
            let change = Change::new(Rule::CallChanged, Breaks::BACKWARD, &old.name, "it is not a command any more");
            return self.report_part(subject, Part::Name, change);
        }
        self.report_for_cluster(subject, upgrade.changes_beyond_schemas(old, new, service));
    }

    /// Compares a method that both contracts have.
    fn compare_method(&mut self, subject: Subject<'_>, old: &MethodContract, new: &MethodContract) {
        self.compare_idempotency(subject, old, new);
        self.compare_call(subject, old, new);
        let path = |role: &str| format!("{}.{role}", old.name);
        // If old clients send a bare value that the new server takes as its only field, that field is compared.
        let arguments = self.accepted_value(old, new).unwrap_or(&new.arguments).clone();
        self.compare_message(subject, Part::Arguments, &path("arguments"), &old.arguments, &arguments);
        self.compare_message(subject, Part::Reply, &path("reply"), &old.reply, &new.reply);
        let (old, new, what) = match (&old.error, &new.error) {
            (None, None) => return,
            (Some(old), Some(new)) => {
                return self.compare_message(subject, Part::Error, &path("error"), old, new);
            }
            (Some(_), None) => ("its own error", NO_ERROR, "it has no error of its own any more"),
            (None, Some(_)) => (NO_ERROR, "its own error", "it has an error of its own"),
        };
        let change = Change::new(Rule::ErrorChanged, Effect::Warns, &path("error"), what);
        self.report_part(subject, Part::Error, change.was(old).became(new));
    }

    /// Reports a change in whether clients may repeat calls. The order is `None`, `Idempotent`, `ReadOnly`.
    fn compare_idempotency(&mut self, subject: Subject<'_>, old: &MethodContract, new: &MethodContract) {
        let (rule, breaks, what) = match new.idempotency.cmp(&old.idempotency) {
            Ordering::Equal => return,
            Ordering::Less => {
                (Rule::IdempotencyWeakened, Breaks::BACKWARD, "clients repeat it by themselves and should not")
            }
            Ordering::Greater => {
                (Rule::IdempotencyStrengthened, Breaks::FORWARD, "clients may repeat it by themselves")
            }
        };
        let change = Change::new(rule, breaks, &old.name, what);
        self.report(subject, change.was(old.idempotency.as_str()).became(new.idempotency.as_str()));
    }

    /// Compares how many messages a call has, and the positions of the arguments.
    fn compare_call(&mut self, subject: Subject<'_>, old: &MethodContract, new: &MethodContract) {
        let change = |effect, what: &str| Change::new(Rule::CallChanged, effect, &old.name, what);
        let breaks = Effect::Breaks(Breaks::BOTH);
        if old.exchange != new.exchange {
            let change = change(breaks, "a call has another number of messages");
            self.report(subject, change.was(old.exchange.as_str()).became(new.exchange.as_str()));
        }
        let requests = |takes_stream: bool| if takes_stream { "a stream" } else { "one message" };
        let before = requests(self.old.takes_stream(old));
        let after = requests(self.new.takes_stream(new));
        if before != after {
            self.report(subject, change(breaks, "callers send another number of messages").was(before).became(after));
        }
        // `parameters` lists the fields in the order of their positions. It is `None` if the message is one argument.
        match (&old.parameters, &new.parameters) {
            (None, None) => {}
            (Some(before), Some(after)) => {
                let position = |names: &[String], name| names.iter().position(|other| other == name);
                // Other rules report fields that are gone or new, which also moves those after them.
                let moves = |name| position(after, name).is_some_and(|after| position(before, name) != Some(after));
                if before.iter().any(moves) {
                    let change = change(Effect::Warns, "positional arguments have moved");
                    self.report(subject, change.was(before.join(", ")).became(after.join(", ")));
                }
            }
            // The new server still accepts the bare value that old clients send.
            (None, Some(after)) if self.accepted_value(old, new).is_some() => {
                let what = "the only argument is a field now, which an old server does not know";
                let change = change(Effect::Breaks(Breaks::FORWARD), what);
                self.report_part(subject, Part::Arguments, change.was("the value").became(after.join(", ")));
            }
            (Some(_), None) | (None, Some(_)) => {
                let style = |method: &MethodContract| match method.parameters {
                    Some(_) => "fields by name or position",
                    None => "one message",
                };
                let before = style(old);
                let after = style(new);
                let change = change(breaks, "the arguments are given in another way");
                self.report_part(subject, Part::Arguments, change.was(before).became(after));
            }
        }
    }

    /// The schema of the new method's only field, if old clients send its value alone and the new server accepts that.
    /// It never accepts an object alone, which it would take for the message.
    fn accepted_value<'b>(&'b self, old: &MethodContract, new: &'b MethodContract) -> Option<&'b Value> {
        let may_be_object = |schema: &Value| match schema.get("type") {
            Some(Value::String(name)) => name == "object",
            Some(Value::Array(names)) => names.iter().any(|name| name == "object"),
            _ => true,
        };
        let sends_value = old.parameters.is_none() && !may_be_object(resolved(&old.arguments, &self.old.types));
        if !sends_value || !new.accepts_value {
            return None;
        }
        let [name] = new.parameters.as_deref()? else { return None };
        resolved(&new.arguments, &self.new.types).get("properties")?.get(name)
    }

    /// Compares the old and the new schema of one message, and reports each change with its consequence.
    fn compare_message(&mut self, subject: Subject<'_>, part: Part, path: &str, old: &Value, new: &Value) {
        let role = if part == Part::Arguments { Role::Request } else { Role::Response };
        for mut change in MessageDiff::compare(role, subject.wire, path, (old, self.old_types), (new, self.new_types)) {
            change.what = with_consequence(&change, role);
            self.report_part(subject, part, change);
        }
    }

    /// Reports a change that only concerns clients and servers.
    fn report(&mut self, subject: Subject<'_>, change: Change) {
        self.push(subject, change, None);
    }

    /// Reports a change that also concerns the nodes of a cluster, if the subject is a command.
    fn report_part(&mut self, subject: Subject<'_>, part: Part, change: Change) {
        let impact = subject.upgrade.and_then(|upgrade| upgrade.command_impact(part, &change));
        self.push(subject, change, impact);
    }

    /// Reports changes that only concern the nodes of a cluster. The level is a promise to clients, and does not count.
    fn report_for_cluster(&mut self, subject: Subject<'_>, changes: impl IntoIterator<Item = (Change, ClusterImpact)>) {
        for (change, impact) in changes {
            self.push(Subject { level: Compat::None, ..subject }, change, Some(impact));
        }
    }

    /// Adds the finding for a change. An `impact` on a cluster extends its text, and can make it more severe.
    fn push(&mut self, subject: Subject<'_>, mut change: Change, impact: Option<ClusterImpact>) {
        let mut severity = change.effect.severity(subject.level);
        if let Some(impact) = impact {
            // `Error` is the least value of `Severity`, so this takes the more severe of the two.
            severity = severity.min(impact.severity);
            change.what = format!("{}; {}", change.what, impact.text);
        }
        self.findings.push(Finding {
            rule: change.rule,
            severity,
            breaks: change.effect.breaks(),
            service: subject.service.to_owned(),
            method: subject.method.map(str::to_owned),
            path: change.path,
            old: change.old,
            new: change.new,
            message: change.what,
        });
    }
}

/// The schema that a reference to a named type leads to.
fn resolved<'a>(schema: &'a Value, types: &'a BTreeMap<String, Value>) -> &'a Value {
    target(schema).and_then(|name| types.get(name)).unwrap_or(schema)
}

/// What happened, and which programs it breaks.
fn with_consequence(change: &Change, role: Role) -> String {
    let (backward, forward) = match role {
        Role::Request => {
            ("a new server may refuse what old clients send", "an old server may refuse what new clients send")
        }
        Role::Response => {
            ("old clients may not understand a new server", "new clients may not understand an old server")
        }
    };
    let consequence = match change.effect {
        // No call fails for these, and their own text says what goes wrong.
        _ if change.detail == Detail::Protobuf => return change.what.clone(),
        Effect::Breaks(Breaks { backward: true, forward: true }) => "old and new do not understand each other",
        Effect::Breaks(Breaks { backward: true, .. }) => backward,
        Effect::Breaks(Breaks { forward: true, .. }) => forward,
        Effect::Breaks(_) => return change.what.clone(),
        Effect::Undecided => "whether that breaks anything cannot be decided",
        Effect::Warns | Effect::Forbidden => match (change.rule, role) {
            (Rule::FieldRemoved, Role::Request) => "values that clients send are ignored",
            (Rule::FieldRemoved, Role::Response) => "clients that look for it do not find it",
            _ => return change.what.clone(),
        },
    };
    format!("{}: {consequence}", change.what)
}
