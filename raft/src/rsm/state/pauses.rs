//! The commands, timers and tasks that an operator has paused, and the timers that the leader holds for memory.
//!
//! Each node looks them up when it applies an entry. So none runs after the entry of its pause, whatever was in flight,
//! and a retry of a command that ran before still gets its reply.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use traitwire::{Code, RpcError};
use traitwire_raft_client::replicated::call::LoggedCall;

use crate::program_name::command_line;
use crate::rsm::log::decision::{Decision, MethodNames};
use crate::rsm::machine::task::TaskType;
use crate::services::rsm::ReplyErr;

/// Stands for all commands, timers and tasks in a request.
pub(crate) const ALL_METHODS: &str = "*";

/// The reason of the leader's own pauses, which no operator can give. Logs hold it, so it never changes.
pub(in crate::rsm) const HELD_FOR_MEMORY: &str = "the leader holds its timers while memory is full";

/// By the name of the method. Snapshots save this, so the names of the fields are stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pauses(BTreeMap<String, Pause>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pause {
    reason: String,
    /// The leader lists them, since the binaries of the nodes may know different ones.
    aliases: Vec<String>,
    /// A pause in format 6 lets timers run, and its log must replay as it did.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    holds_timers: bool,
}

impl Pause {
    fn covers(&self, own_name: &str, name: &str) -> bool {
        own_name == name || self.aliases.iter().any(|alias| alias == name)
    }

    fn is_for_memory(&self) -> bool {
        self.reason == HELD_FOR_MEMORY
    }
}

impl Pauses {
    pub(crate) fn of(methods: MethodNames, reason: &str) -> Self {
        let mut pauses = Self::default();
        pauses.apply(Decision::Hold { methods, reason: Some(reason.to_owned()), by: None, spares_timers: false });
        pauses
    }

    /// The pauses with which a restored cluster begins. It has lost outcomes, and would repeat their work outside.
    pub(crate) fn of_restored_tasks(tasks: &[TaskType]) -> Self {
        let methods = tasks.iter().map(|task| (task.method.name.to_owned(), Vec::new())).collect();
        Self::of(methods, "the cluster was restored, and its tasks may repeat work")
    }

    /// The decision by which a leader holds the timers of a method. It replaces any other pause of that method.
    pub(in crate::rsm) fn hold_for_memory(method: &str) -> Decision {
        decision_of_leader(method, Some(HELD_FOR_MEMORY.to_owned()))
    }

    /// The decision that ends that, or any other pause of the method.
    pub(in crate::rsm) fn end_of_hold(method: &str) -> Decision {
        decision_of_leader(method, None)
    }

    /// The methods that a leader holds.
    pub(in crate::rsm) fn held_for_memory(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, pause)| pause.is_for_memory()).map(|(name, _)| name.as_str())
    }

    /// Whether a method is paused under this name or alias.
    pub(in crate::rsm) fn covers(&self, method: &str) -> bool {
        self.0.iter().any(|(name, pause)| pause.covers(name, method))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The paused methods, with their aliases.
    pub(in crate::rsm) fn names(&self) -> MethodNames {
        self.0.iter().map(|(name, pause)| (name.clone(), pause.aliases.clone())).collect()
    }

    /// Carries out a decision that pauses or resumes. Any other changes nothing.
    pub(in crate::rsm) fn apply(&mut self, decision: Decision) {
        let Decision::Hold { methods, reason, spares_timers, .. } = decision else { return };
        for (method, aliases) in methods {
            self.remove(&method, &aliases);
            if let Some(reason) = reason.clone() {
                self.0.insert(method, Pause { reason, aliases, holds_timers: !spares_timers });
            }
        }
    }

    /// Adds an operator's pauses in `later`, which win over these. Those of a leader are about another state.
    pub(crate) fn extend(&mut self, later: Self) {
        for (method, pause) in later.0.into_iter().filter(|(_, pause)| !pause.is_for_memory()) {
            self.remove(&method, &pause.aliases);
            self.0.insert(method, pause);
        }
    }

    /// A release may have renamed the method since an earlier pause.
    fn remove(&mut self, method: &str, aliases: &[String]) {
        self.0.retain(|name, pause| !pause.covers(name, method) && !aliases.contains(name));
    }

    fn find(&self, call: &str) -> Option<(&String, &Pause)> {
        if self.is_empty() {
            return None;
        }
        let (called, _) = LoggedCall::parts(call).ok()?;
        self.0.iter().find(|(name, pause)| pause.covers(name, called))
    }

    /// Whether the method with this name is paused.
    pub(in crate::rsm) fn has(&self, method: &str) -> bool {
        self.0.contains_key(method)
    }

    /// The error for the caller of a command, if that is paused.
    pub(super) fn refusal(&self, command: &str) -> Option<ReplyErr> {
        let (name, pause) = self.find(command)?;
        let error = RpcError::new(Code::FailedPrecondition, format!("`{name}` is paused: {}", pause.reason));
        Some(ReplyErr::Failed(error.with_reason("paused").not_executed()))
    }

    /// Whether a timer with this call must wait.
    pub(super) fn holds_timer(&self, call: &str) -> bool {
        self.find(call).is_some_and(|(_, pause)| pause.holds_timers)
    }

    /// A message for the operator, which the console recognizes by its form. `None` if no operator has paused
    /// anything.
    pub(crate) fn describe(&self) -> Option<String> {
        let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
        for (name, pause) in self.0.iter().filter(|(_, pause)| !pause.is_for_memory()) {
            by_reason.entry(&pause.reason).or_default().push(format!("`{name}`"));
        }
        if by_reason.is_empty() {
            return None;
        }
        let mut groups = Vec::new();
        for (reason, names) in by_reason {
            let verb = if names.len() == 1 { "is" } else { "are" };
            groups.push(format!("{} {verb} paused ({reason})", names.join(", ")));
        }
        Some(format!("{}: `{} resume --all` ends that", groups.join(", "), command_line("method")))
    }
}

fn decision_of_leader(method: &str, reason: Option<String>) -> Decision {
    let methods = MethodNames::from([(method.to_owned(), Vec::new())]);
    Decision::Hold { methods, reason, by: None, spares_timers: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::Command;

    fn hold(method: &str, alias: &str, reason: Option<&str>) -> Decision {
        let methods = MethodNames::from([(method.to_owned(), vec![alias.to_owned()])]);
        Decision::Hold { methods, reason: reason.map(str::to_owned), by: None, spares_timers: false }
    }

    #[test]
    fn a_method_is_paused_under_each_of_its_names_and_however_it_is_written() {
        let mut pauses = Pauses::default();
        pauses.apply(hold("finish", "done", Some("a bug")));
        for (call, is_paused) in [
            (r#"{"finish":{}}"#, true),
            (r#"{ "finish" : {} }"#, true),
            (r#"{"done":{}}"#, true),
            (r#"{"add":{"finish":1}}"#, false),
        ] {
            assert_eq!([pauses.refusal(call).is_some(), pauses.holds_timer(call)], [is_paused; 2], "{call}");
        }
        pauses.apply(hold("complete", "finish", None));
        assert!(pauses.is_empty(), "a renamed method resumes");
    }

    #[test]
    fn a_hold_of_the_leader_is_never_taken_for_a_pause_of_an_operator() {
        let mut held = Pauses::default();
        held.apply(Pauses::hold_for_memory("finish"));
        assert!(held.holds_timer(r#"{"finish":{}}"#) && held.held_for_memory().eq(["finish"]));
        assert_eq!(held.describe(), None);

        let mut paused = held.clone();
        paused.apply(hold("complete", "finish", Some("a bug")));
        assert!(paused.covers("finish") && paused.held_for_memory().next().is_none());
        let mut restored = paused.clone();
        restored.extend(held);
        assert_eq!(restored, paused, "a restore carries only an operator's pauses over");
    }

    #[test]
    fn a_hold_of_the_leader_is_stored_as_an_ordinary_pause() {
        let stored = r#"{"hold":{"methods":{"a":[]},"reason":"the leader holds its timers while memory is full"}}"#;
        assert_eq!(serde_json::to_string(&Pauses::hold_for_memory("a")).unwrap(), stored);
    }

    #[test]
    fn a_pause_of_an_earlier_release_lets_timers_run_and_is_stored_as_it_was() {
        let mut pauses = Pauses::default();
        let entry =
            r#"{"format":6,"term":1,"at":0,"decision":{"pause":{"method":"finish","aliases":[],"reason":"a bug"}}}"#;
        let (decision, _) = Decision::read(&Command::from_json(entry.to_owned()).unwrap(), 1).unwrap().unwrap();
        pauses.apply(decision);
        let call = r#"{"finish":{}}"#;
        assert!(pauses.refusal(call).is_some() && !pauses.holds_timer(call));
        assert_eq!(serde_json::to_string(&pauses).unwrap(), r#"{"finish":{"reason":"a bug","aliases":[]}}"#);
    }
}
