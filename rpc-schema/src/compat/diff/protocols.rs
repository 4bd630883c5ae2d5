//! Compares what callers depend on beyond the JSON: the names of tools, and gRPC's paths, numbers and types.

use std::collections::BTreeSet;

use super::message::Change;
use super::{Breaks, Effect, Rule};
use crate::catalogue::numbers::{Numbered, ServiceNumbers};
use crate::compat::contract::{Contract, ServiceContract};

/// Pairs of types that read each other's values. The rules for JSON judge the bounds.
const WIDENED: [[&str; 2]; 5] =
    [["int32", "int64"], ["uint32", "uint64"], ["uint32", "int64"], ["uint32", "int32"], ["sint32", "sint64"]];

/// The tools that the methods of `service`, which belongs to `old`, have lost or gained. Other rules report methods
/// that are gone or new.
pub(super) fn tool_changes(service: &ServiceContract, old: &Contract, new: &Contract) -> Vec<Change> {
    // Both map the name of each MCP tool to the wire name of its method.
    let before = old.tools().unwrap_or_default();
    let after = new.tools().unwrap_or_default();
    let stays = |name: &str| service.methods.iter().any(|method| method.name == name) && new.method(name).is_some();
    let mut changes = Vec::new();
    for (tool, method) in &before {
        if stays(method) && !after.contains_key(tool) {
            let what = format!("the tool `{tool}` is gone");
            changes.push(Change::new(Rule::Removed, Breaks::BACKWARD, method, what).was(tool));
        }
    }
    for (tool, method) in &after {
        if stays(method) && !before.contains_key(tool) {
            // Assistants ask a server for its tools, so they do not expect a new one of an old server.
            let what = format!("the tool `{tool}` is new");
            changes.push(Change::new(Rule::Added, Breaks::default(), method, what).became(tool));
        }
    }
    changes
}

/// What has changed for the gRPC callers of `service`, which belongs to `old`.
pub(super) fn changes(service: &ServiceContract, old: &Contract, new: &Contract) -> Vec<Change> {
    // `Contract::from_json` has refused invalid entries.
    let Some((path, before)) = old.protocols(service).unwrap_or_default().grpc else { return Vec::new() };
    let mut all = new.services.iter().filter_map(|service| new.protocols(service).ok()?.grpc);
    let Some((_, after)) = all.find(|(other, _)| *other == path) else {
        // Another rule reports a service that is gone altogether.
        let is_served = service.methods.iter().any(|method| new.method(&method.name).is_some());
        if !is_served {
            return Vec::new();
        }
        let what =
            format!("gRPC callers no longer reach `{path}`; a trait of any name serves it with `grpc = \"{path}\"`");
        return vec![Change::new(Rule::Removed, Breaks::BACKWARD, &path, what).was(&path)];
    };
    let mut comparison = Comparison { before: &before, after: &after, seen: BTreeSet::new(), changes: Vec::new() };
    for (name, old_messages) in &before.methods {
        let path = format!("{path}/{name}");
        let Some(new_messages) = after.methods.get(name) else {
            let what = format!("gRPC callers no longer reach `{path}`");
            comparison.changes.push(Change::new(Rule::Removed, Breaks::BACKWARD, &path, what).was(name));
            continue;
        };
        // Each text has the type names of the request, the response and any error, separated by spaces.
        let pairs = old_messages.split(' ').zip(new_messages.split(' '));
        for (role, (old, new)) in ["request", "response", "error"].iter().zip(pairs) {
            comparison.compare_if_declared(&format!("{path}.{role}"), old, new);
        }
    }
    comparison.changes
}

/// The comparison of the Protobuf types of one service.
struct Comparison<'a> {
    before: &'a ServiceNumbers,
    after: &'a ServiceNumbers,
    /// The pairs of types whose comparison has begun.
    seen: BTreeSet<(&'a str, &'a str)>,
    changes: Vec<Change>,
}

impl<'a> Comparison<'a> {
    /// Looks up an old and a new message or enum, and reports changed numbers, changed types and reused numbers of
    /// their fields. Each pair is compared only once, which ends the recursion through recursive types.
    ///
    /// Returns whether both names are declared types, as opposed to scalars, and not whether they are equal.
    fn compare_if_declared(&mut self, path: &str, old_name: &'a str, new_name: &'a str) -> bool {
        let Some(old) = self.before.types.get(old_name) else { return false };
        let Some(new) = self.after.types.get(new_name) else { return false };
        if !self.seen.insert((old_name, new_name)) {
            return true;
        }
        // A field is looked up by its key to see whether its number has changed. Otherwise the number identifies it,
        // as on the wire, even if it has another key now.
        for (key, before) in &old.fields {
            let path = format!("{path}.{key}");
            if let Some(after) = new.fields.get(key).filter(|after| after.number != before.number) {
                let what = "its number has changed: binary messages lose the value, or put it into another field";
                let change = Change::new(Rule::FieldRenamed, Breaks::BOTH, &path, what);
                self.changes.push(change.was(before.number).became(after.number));
            } else if let Some(after) = new.fields.values().find(|after| after.number == before.number) {
                self.compare_field(&path, before, after);
            }
        }
        for (key, field) in &new.fields {
            if let Some(removed) = old.reserved.get(&field.number) {
                let what = format!("it has the number of `{removed}`, which old gRPC callers may still use");
                let change = Change::new(Rule::ReservedName, Effect::Forbidden, &format!("{path}.{key}"), what);
                self.changes.push(change.was(field.number));
            }
        }
        true
    }

    /// Whether a field of the type `old` can become one of the type `new`. Two declared types can: they are compared
    /// here field by field, and each difference is a finding of its own.
    fn elements_match(&mut self, path: &str, old: &'a str, new: &'a str) -> bool {
        let are_declared = self.compare_if_declared(path, old, new);
        let differ_in_width = WIDENED.contains(&[old, new]) || WIDENED.contains(&[new, old]);
        are_declared || old == new || differ_in_width
    }

    /// Compares two fields that have the same number. Reports a change of the label (`repeated`, a map with its key
    /// type, or none), or of the type to one that cannot read the same bytes. If both types are messages or enums, the
    /// differences inside them are reported instead of a change of type.
    fn compare_field(&mut self, path: &str, before: &'a Numbered, after: &'a Numbered) {
        if before.label() != after.label() || !self.elements_match(path, before.element(), after.element()) {
            let what = "its type in Protobuf has changed: old and new do not understand each other's binary messages";
            let change = Change::new(Rule::TypeChanged, Breaks::BOTH, path, what);
            self.changes.push(change.was(&before.type_text).became(&after.type_text));
        }
    }
}
