//! Compares services and methods: their names, whether calls may be repeated, and their messages.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::Value;

use super::commands::{NO_ERROR, Part};
use super::message::{Change, MessageDiff, Role, Types};
use super::versions::{Step, Verdict};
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
    let (old_types, new_types) = (&Types::new(&old.types), &Types::new(&new.types));
    let mut comparison = Comparison { old, new, old_types, new_types, history, findings: Vec::new() };
    for service in &old.services {
        comparison.old_service(service);
    }
    for service in &new.services {
        comparison.new_service(service);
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
    method: Option<&'a str>,
    /// The step of the service, if the subject has commands whose calls the new program finds in a log.
    step: Option<&'a Step<'a>>,
}

impl Comparison<'_> {
    fn old_service(&mut self, service: &ServiceContract) {
        let subject = Subject { service: &service.name, level: service.compat, method: None, step: None };
        self.level(subject, service);
        self.reserved(subject, service);
        let tools = super::protocols::tool_changes(service, self.old, self.new);
        for change in super::protocols::changes(service, self.old, self.new).into_iter().chain(tools) {
            self.report(subject, change);
        }
        let step = Step::new(service, self.old, self.new);
        self.report_judged(subject, step.iter().flat_map(Step::changes));
        let step = step.as_ref().filter(|step| step.continues());
        let is_gone = |method: &MethodContract| method.names().all(|name| self.new.method(name).is_none());
        let exists = self.new.service(&service.name).is_some() || service.methods.is_empty();
        if !exists && service.methods.iter().all(is_gone) {
            let what = format!("the service `{}` is gone with all its methods", service.name);
            let change = Change::new(Rule::Removed, Breaks::BACKWARD, &service.name, what);
            let step = step.filter(|_| service.methods.iter().any(|method| method.is_logged));
            self.report_part(Subject { step, ..subject }, Part::Name, change.was(&service.name));
            for method in &service.methods {
                self.deprecation(Subject { method: Some(&method.name), ..subject }, method);
            }
            return;
        }
        self.report_judged(subject, step.iter().flat_map(|step| step.state(&format!("{}.state", service.name))));
        self.report_judged(subject, step.iter().flat_map(|step| step.timers()));
        for method in &service.methods {
            let subject = Subject { method: Some(&method.name), step: step.filter(|_| method.is_logged), ..subject };
            let gone: Vec<&str> = method.names().filter(|name| self.new.method(name).is_none()).collect();
            for name in &gone {
                let what = if gone.len() == method.names().count() {
                    format!("the method `{name}` is gone")
                } else {
                    format!("the name `{name}` does not reach the method any more")
                };
                self.report_part(
                    subject,
                    Part::Name,
                    Change::new(Rule::Removed, Breaks::BACKWARD, name, what).was(name),
                );
            }
            match method.names().find_map(|name| self.new.method(name)) {
                Some((new_service, new)) => {
                    self.command(subject, method, (new_service, new));
                    self.method(subject, method, new);
                }
                None => self.deprecation(subject, method),
            }
        }
    }

    /// Compares the compatibility level. If the service has another name, that of the services with its methods counts.
    fn level(&mut self, subject: Subject<'_>, service: &ServiceContract) {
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

    /// Checks the names that the service has reserved.
    fn reserved(&mut self, subject: Subject<'_>, service: &ServiceContract) {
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
    fn deprecation(&mut self, subject: Subject<'_>, method: &MethodContract) {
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

    /// Finds new names, and names that are used again.
    fn new_service(&mut self, service: &ServiceContract) {
        let reaches_old = |method: &MethodContract| method.names().any(|name| self.old.method(name).is_some());
        let is_new = !service.methods.iter().any(reaches_old) && self.old.service(&service.name).is_none();
        let promised = self.old.counterpart(service).map_or(service.compat, |old| old.compat);
        let subject = Subject { service: &service.name, level: promised, method: None, step: None };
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

    /// Compares what only a command has.
    fn command(
        &mut self,
        subject: Subject<'_>,
        old: &MethodContract,
        (service, new): (&ServiceContract, &MethodContract),
    ) {
        let Some(step) = subject.step else { return };
        if !new.is_logged {
            let change = Change::new(Rule::CallChanged, Breaks::BACKWARD, &old.name, "it is not a command any more");
            return self.report_part(subject, Part::Name, change);
        }
        self.report_judged(subject, step.beyond_schemas(old, new, service));
    }

    fn method(&mut self, subject: Subject<'_>, old: &MethodContract, new: &MethodContract) {
        self.idempotency(subject, old, new);
        self.call(subject, old, new);
        let path = |role: &str| format!("{}.{role}", old.name);
        let arguments = self.accepted_value(old, new).unwrap_or(&new.arguments).clone();
        self.message(subject, Part::Arguments, &path("arguments"), (&old.arguments, &arguments));
        self.message(subject, Part::Reply, &path("reply"), (&old.reply, &new.reply));
        let (old, new, what) = match (&old.error, &new.error) {
            (None, None) => return,
            (Some(old), Some(new)) => {
                return self.message(subject, Part::Error, &path("error"), (old, new));
            }
            (Some(_), None) => ("its own error", NO_ERROR, "it has no error of its own any more"),
            (None, Some(_)) => (NO_ERROR, "its own error", "it has an error of its own"),
        };
        let change = Change::new(Rule::ErrorChanged, Effect::Warns, &path("error"), what);
        self.report_part(subject, Part::Error, change.was(old).became(new));
    }

    fn idempotency(&mut self, subject: Subject<'_>, old: &MethodContract, new: &MethodContract) {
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
    fn call(&mut self, subject: Subject<'_>, old: &MethodContract, new: &MethodContract) {
        let change = |effect, what: &str| Change::new(Rule::CallChanged, effect, &old.name, what);
        let breaks = Effect::Breaks(Breaks::BOTH);
        if old.exchange != new.exchange {
            let change = change(breaks, "a call has another number of messages");
            self.report(subject, change.was(old.exchange.as_str()).became(new.exchange.as_str()));
        }
        let takes_stream = [self.old.takes_stream(old), self.new.takes_stream(new)];
        if takes_stream[0] != takes_stream[1] {
            let [before, after] = takes_stream.map(|is_stream| if is_stream { "a stream" } else { "one message" });
            self.report(subject, change(breaks, "callers send another number of messages").was(before).became(after));
        }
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
            (None, Some(after)) if self.accepted_value(old, new).is_some() => {
                let what = "the only argument is a field now, which an old server does not know";
                let change = change(Effect::Breaks(Breaks::FORWARD), what);
                self.report_part(subject, Part::Arguments, change.was("the value").became(after.join(", ")));
            }
            (before, _) => {
                let words = ["fields by name or position", "one message"];
                let [before, after] = if before.is_some() { words } else { [words[1], words[0]] };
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
        let [name] = new.parameters.as_deref().filter(|_| sends_value && new.accepts_value)? else { return None };
        resolved(&new.arguments, &self.new.types).get("properties")?.get(name)
    }

    fn message(&mut self, subject: Subject<'_>, part: Part, path: &str, (old, new): (&Value, &Value)) {
        let role = if part == Part::Arguments { Role::Request } else { Role::Response };
        for mut change in MessageDiff::compare(role, path, (old, self.old_types), (new, self.new_types)) {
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
        let verdict = subject.step.and_then(|step| step.judge(part, &change));
        self.push(subject, change, verdict);
    }

    /// Reports changes that only concern the nodes of a cluster. The level is a promise to clients, and does not count.
    fn report_judged(&mut self, subject: Subject<'_>, changes: impl IntoIterator<Item = (Change, Verdict)>) {
        for (change, verdict) in changes {
            self.push(Subject { level: Compat::None, ..subject }, change, Some(verdict));
        }
    }

    fn push(&mut self, subject: Subject<'_>, mut change: Change, verdict: Option<Verdict>) {
        let mut severity = change.effect.severity(subject.level);
        if let Some(verdict) = verdict {
            // The most severe comes first.
            severity = severity.min(verdict.severity);
            change.what = format!("{}; {}", change.what, verdict.text);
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
