//! One copy of the state under test, which runs commands and takes snapshots as a node does.

use std::collections::BTreeSet;
use std::io::Read;
use std::panic::resume_unwind;

use serde_json::Value;
use serde_json::value::RawValue;
use traitwire::RpcResult;
use traitwire::check::{Rule, Sums, Violation};
use traitwire::schema::generator::Document;
use traitwire_raft_client::replicated::call::read_outcome;

use crate::rsm::effects::{Effects, item_json};
use crate::rsm::machine::task_id::is_task_id;
use crate::rsm::runner::{Rules, RunDigests, Runner, Step};
use crate::rsm::{ApplyContext, Digest, DynMachine, Effect};

pub(super) struct StateCopy {
    pub(super) machine: Box<dyn DynMachine>,
    pub(super) runner: Runner,
}

/// What a method has returned.
pub(super) struct Answer {
    pub(super) result: RpcResult<String>,
    /// Covers the result, and the timers and events of a command.
    pub(super) digest: Sums,
    /// Each event as an item of the stream with that name.
    pub(super) events: Vec<(&'static str, String)>,
}

/// The snapshot of each part of a state. Tables have their rows in it.
pub(super) struct Saved(Vec<Vec<u8>>);

/// What tells one timer or task from another.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PendingTimer {
    pub(super) key: String,
    due_ms: u64,
    /// Its call by [`sorted`], because a hash set in its arguments has another order each time it is made.
    sorted_call: String,
}

impl StateCopy {
    pub(super) fn new(machine: Box<dyn DynMachine>) -> Self {
        Self { machine, runner: Runner::default() }
    }

    /// Runs a command or a timer, and carries out its effects. A panic of the method is passed on.
    pub(super) fn apply(&mut self, mut cx: ApplyContext, step: Step<'_>, call: &str) -> Result<Answer, Violation> {
        let mut digests = RunDigests::default();
        let mut events = Vec::new();
        let ran = self.runner.run(Rules::NEWEST, step, &mut cx, &mut digests, |cx| {
            let outcome = self.machine.apply_raw(cx, call);
            cx.peek_effects(|effect| {
                if let Effect::Emit { stream, json } = effect {
                    events.push((*stream, item_json(cx.revision(), std::slice::from_ref(json))));
                }
            });
            outcome
        });
        let unreadable = |reason: String| Rule::Decodes.broken(format!("A node cannot read the last step: {reason}"));
        let outcome = ran.result.unwrap_or_else(|panic| resume_unwind(panic)).map_err(|error| unreadable(error.0))?;
        let outcome = RawValue::from_string(outcome).map_err(|error| unreadable(error.to_string()))?;
        let result = read_outcome(outcome).map(|reply| String::from_utf8_lossy(&reply).into_owned());
        Ok(Answer { result, digest: digests.replies.unwrap_or_default().sums(), events })
    }

    /// Runs an upgrade method. Its panic is passed on.
    pub(super) fn upgrade(&mut self, mut cx: ApplyContext, service: &str, to: u32) {
        self.runner.run_upgrade(Rules::NEWEST, &mut cx, |cx| self.machine.upgrade_service(cx, service, to));
    }

    pub(super) fn digest(&self) -> Sums {
        let mut digest = Digest::default();
        self.machine.add_to_digest(&mut digest);
        digest.sums()
    }

    pub(super) fn has_digest_of_each_part(&self) -> bool {
        self.machine.state_parts().iter().all(|part| {
            let mut digest = Digest::default();
            part.add_to_digest(&mut digest);
            !digest.sums().is_empty()
        })
    }

    pub(super) fn save(&self) -> Result<Saved, Violation> {
        let mut parts = Vec::new();
        for part in self.machine.state_parts() {
            let mut bytes = Vec::new();
            let read = part.snapshot().read_to_end(&mut bytes);
            read.map_err(|error| Rule::Restores.broken(format!("The state cannot be saved: {error}")))?;
            parts.push(bytes);
        }
        Ok(Saved(parts))
    }
}

impl Saved {
    /// Restores the snapshot into a machine in its initial state, as a node does when it starts.
    pub(super) fn restore(
        &self,
        mut machine: Box<dyn DynMachine>,
        revision: u64,
    ) -> Result<Box<dyn DynMachine>, Violation> {
        for (part, bytes) in machine.state_parts_mut().into_iter().zip(&self.0) {
            let restored = part.restore(&mut &bytes[..]);
            restored.map_err(|error| Rule::Restores.broken(format!("The snapshot cannot be read: {error}")))?;
        }
        machine.note_restored(revision);
        Ok(machine)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }
}

impl Answer {
    /// The answer of a query. As for a command, the order of sets and maps and the message of an error do not count.
    pub(super) fn of_query(method: &str, result: RpcResult<String>, reply: &Document) -> Self {
        let compared = match &result {
            Ok(json) => {
                // The check reports JSON that cannot be parsed when it decodes the reply.
                let mut value = serde_json::from_str(json).unwrap_or_default();
                reply.sort(&mut value);
                value.to_string()
            }
            Err(error) => error.code().to_string(),
        };
        let mut digest = Digest::default();
        digest.add(method, &compared);
        Self { result, digest: digest.sums(), events: Vec::new() }
    }
}

impl PendingTimer {
    fn new(key: &str, due_ms: u64, call: &str) -> Self {
        let sorted_call = serde_json::from_str(call).map_or_else(|_| call.to_owned(), |call| sorted(&call));
        Self { key: key.to_owned(), due_ms, sorted_call }
    }

    /// What a command has done, if only the state before it or after it has this.
    pub(super) fn change(&self) -> &'static str {
        if is_task_id(&self.key) { "started the task" } else { "set or cancelled the timer" }
    }

    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.sorted_call.len()
    }
}

/// The text of a value, with the items of each list and the members of each object in the order of their texts.
fn sorted(value: &Value) -> String {
    let joined = |mut parts: Vec<String>| {
        parts.sort_unstable();
        parts.join(",")
    };
    match value {
        Value::Array(items) => format!("[{}]", joined(items.iter().map(sorted).collect())),
        Value::Object(members) => {
            let members = members.iter().map(|(name, value)| format!("{name:?}:{}", sorted(value)));
            format!("{{{}}}", joined(members.collect()))
        }
        scalar => scalar.to_string(),
    }
}

pub(super) fn pending_timers(effects: &Effects) -> BTreeSet<PendingTimer> {
    let mut pending = BTreeSet::new();
    for timer in effects.timers() {
        pending.insert(PendingTimer::new(timer.key(), timer.due_ms, timer.call()));
    }
    effects.read_tasks(|tasks| {
        pending.extend(tasks.iter().map(|task| PendingTimer::new(&task.id, task.due_ms, &task.call)));
    });
    pending
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_timers_may_differ_only_in_the_order_of_their_collections() {
        for (first, second, are_equal) in [
            (r#"{"remind":{"ids":[1,2],"by":{"a":1,"b":2}}}"#, r#"{"remind":{"ids":[2,1],"by":{"b":2,"a":1}}}"#, true),
            (r#"{"remind":{"id":12}}"#, r#"{"remind":{"id":21}}"#, false),
            (r#"{"remind":{"from":1,"to":2}}"#, r#"{"remind":{"from":2,"to":1}}"#, false),
        ] {
            assert_eq!(PendingTimer::new("", 0, first) == PendingTimer::new("", 0, second), are_equal, "{first}");
        }
    }
}
