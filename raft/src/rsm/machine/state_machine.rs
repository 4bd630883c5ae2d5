//! What is replicated: [`StateMachine`] for a state of your own, and [`RawStateMachine`], the layer of JSON text under
//! it.

use std::ops::RangeInclusive;

use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire::RpcResult;
use traitwire::codegen::Unwritten;

use super::context::UNNAMED;
use super::parts::{PartType, Tree};
use super::task::TaskType;
use super::worker::Worker;
use crate::rsm::{ApplyContext, InvalidInput, Snapshot};

/// A state that changes only by commands. An [`RsmHandle`](crate::rsm::RsmHandle) keeps a copy of it on every node of a
/// cluster.
///
/// Every node applies the same commands in the same order, and must reach the same state and the same replies. `apply`
/// must therefore not depend on clocks, random numbers or the order of a hash map.
///
/// ```
/// use std::collections::BTreeMap;
///
/// use serde::{Deserialize, Serialize};
/// use traitwire_raft::rsm::StateMachine;
///
/// /// Named counters. Since they implement serde's traits, they need no code for snapshots.
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counters(BTreeMap<String, i64>);
///
/// /// Adds to a counter.
/// #[derive(Serialize, Deserialize)]
/// struct Add {
///     name: String,
///     by: i64,
/// }
///
/// impl StateMachine for Counters {
///     type Command = Add;
///     type Reply = i64;
///     type Query = String;
///     type Answer = Option<i64>;
///
///     fn apply(&mut self, Add { name, by }: Add) -> i64 {
///         let count = self.0.entry(name).or_default();
///         *count = count.saturating_add(by);
///         *count
///     }
///
///     fn query(&self, name: String) -> Option<i64> {
///         self.0.get(&name).copied()
///     }
/// }
///
/// let mut counters = Counters::default();
/// assert_eq!(counters.apply(Add { name: "visits".to_owned(), by: 2 }), 2);
/// assert_eq!(counters.query("visits".to_owned()), Some(2));
/// ```
pub trait StateMachine: Snapshot {
    /// What changes the state. The log contains commands as JSON, so later releases must still be able to read those of
    /// earlier ones.
    type Command: Serialize + DeserializeOwned;
    /// What a command returns to its caller.
    type Reply: Serialize + DeserializeOwned;
    /// A question about the state, which changes nothing. `()` if clients ask none.
    type Query: Serialize + DeserializeOwned;
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned;

    /// Runs a command.
    fn apply(&mut self, command: Self::Command) -> Self::Reply;

    /// Answers a query.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Runs a command with its context. Nodes call this, and it calls [`StateMachine::apply`] by default. A state that
    /// has several versions chooses its rules by [`ApplyContext::version`].
    fn apply_with(&mut self, cx: &ApplyContext, command: Self::Command) -> Self::Reply {
        let _ = cx;
        self.apply(command)
    }

    /// The versions whose rules this binary has, from the oldest to its own. Their name in the log is `state`.
    fn state_versions() -> RangeInclusive<u32>
    where
        Self: Sized,
    {
        1..=1
    }

    /// Runs once on every node, at the entry that raises the version to `to`.
    fn upgrade_state(&mut self, to: u32) {
        let _ = to;
    }

    /// Whether a command stays allowed once the state has reached its [quota](crate::rsm::NodeConfig::quota_bytes), or
    /// the disk is nearly full. It must not make the state larger. By default no command is.
    fn frees_space(&self, command: &Self::Command) -> bool {
        let _ = command;
        false
    }
}

/// A state machine whose commands, replies, queries and answers are JSON text.
///
/// Every [`StateMachine`] is one. Implement this trait directly only where parsing into owned values costs too much: a
/// command can be read in place, from the entry of the log.
pub trait RawStateMachine: Snapshot {
    /// The names of the commands that this version understands. During a rolling upgrade, a new command is refused
    /// until every voter knows its name. Empty if commands have no names.
    fn command_names() -> Vec<&'static str>
    where
        Self: Sized,
    {
        Vec::new()
    }

    /// The commands and timers, each with its aliases. Empty if the log does not hold calls by name.
    #[doc(hidden)]
    fn pausable_methods() -> Vec<(&'static str, &'static [&'static str])>
    where
        Self: Sized,
    {
        Vec::new()
    }

    /// The name of each service, and the versions whose rules this binary has, from the oldest to its own.
    /// [`ApplyContext::version`] is that of the first service.
    fn service_versions() -> Vec<(&'static str, RangeInclusive<u32>)>
    where
        Self: Sized,
    {
        Vec::new()
    }

    /// Whether commands emit events, which snapshots then hold.
    #[doc(hidden)]
    fn emits_events() -> bool
    where
        Self: Sized,
    {
        false
    }

    /// Checks that a valid command uses nothing that needs a later version than `version_of` returns for its service.
    #[doc(hidden)]
    fn check_command_version(_command: &str, _version_of: &dyn Fn(&str) -> u32) -> Result<(), InvalidInput>
    where
        Self: Sized,
    {
        Ok(())
    }

    /// Names the variants of enums that commands can have. `None` if the state machine cannot tell.
    #[doc(hidden)]
    fn variant_names() -> Option<Vec<String>>
    where
        Self: Sized,
    {
        None
    }

    /// Names those that a valid command has.
    #[doc(hidden)]
    fn variants_in(_command: &str) -> Result<Vec<String>, InvalidInput>
    where
        Self: Sized,
    {
        Ok(Vec::new())
    }

    /// The tasks that commands can start.
    #[doc(hidden)]
    fn task_types() -> Vec<TaskType>
    where
        Self: Sized,
    {
        Vec::new()
    }

    /// Their functions. Only a node asks for them, so nothing else that runs a log can reach the outside.
    #[doc(hidden)]
    fn worker(&self) -> Option<Worker> {
        None
    }

    /// Checks that the call of a pending timer or task can run.
    #[doc(hidden)]
    fn check_timer_call(_call: &str) -> Result<(), InvalidInput>
    where
        Self: Sized,
    {
        Ok(())
    }

    /// The services whose states make up the snapshot, if there are any.
    #[doc(hidden)]
    fn state_part_types() -> Option<Tree<PartType>>
    where
        Self: Sized,
    {
        None
    }

    /// Their states, in the same order.
    #[doc(hidden)]
    fn state_parts(&self) -> Vec<&dyn Snapshot> {
        Vec::new()
    }

    #[doc(hidden)]
    fn state_parts_mut(&mut self) -> Vec<&mut dyn Snapshot> {
        Vec::new()
    }

    /// Runs once on every node, at the entry that raises the version of a service to `to`.
    fn upgrade_service(&mut self, cx: &ApplyContext, service: &str, to: u32) {
        let _ = (cx, service, to);
    }

    /// Checks a command that comes from outside, before it is written to the log. Returns its name, if commands have
    /// names.
    ///
    /// # Errors
    /// If the command is invalid. Its sender receives the message.
    fn check_command(command: &str) -> Result<Option<&'static str>, InvalidInput>
    where
        Self: Sized;

    /// Runs a command and returns its reply. If that is not JSON, the caller gets an error that says that the command
    /// may have taken effect.
    ///
    /// # Errors
    /// If this binary does not understand the command. The node then exits: the other nodes may run a release that
    /// does, and this one would no longer be in the same state. To refuse a command that all nodes refuse alike, return
    /// `Ok` with a reply that holds an error of your own.
    fn apply_raw(&mut self, cx: &ApplyContext, command: &str) -> Result<String, InvalidInput>;

    /// Announces the commands or queries that come next, which may be invalid and may never run. A large state can load
    /// what they need into the processor's cache, so that their cache misses overlap. The default does nothing.
    fn prefetch(&self, upcoming: &mut dyn Iterator<Item = &str>) {
        let _ = upcoming;
    }

    /// Like [`StateMachine::frees_space`], for a command that was checked.
    fn frees_space_raw(&self, command: &str) -> bool {
        let _ = command;
        false
    }

    /// Answers a query. The inner result is that of the query itself, and reaches its sender as it is.
    ///
    /// # Errors
    /// If the query is invalid. Its sender receives the message.
    fn query_raw(&self, cx: &ApplyContext, query: &str) -> Result<RpcResult<Unwritten>, InvalidInput>;

    /// Whether a serializer writes all answers, so that the node need not check that they are JSON.
    #[doc(hidden)]
    fn serializes_answers() -> bool
    where
        Self: Sized,
    {
        false
    }
}

impl<M: StateMachine> RawStateMachine for M {
    fn check_command(command: &str) -> Result<Option<&'static str>, InvalidInput> {
        parse::<M::Command>("command", command)?;
        // Such a state has no methods, so its commands have no names.
        Ok(None)
    }

    fn service_versions() -> Vec<(&'static str, RangeInclusive<u32>)> {
        vec![("state", M::state_versions())]
    }

    fn upgrade_service(&mut self, _: &ApplyContext, _: &str, to: u32) {
        self.upgrade_state(to);
    }

    fn apply_raw(&mut self, cx: &ApplyContext, command: &str) -> Result<String, InvalidInput> {
        let reply = self.apply_with(cx, parse("command", command)?);
        // This adds the reply to the digest by which nodes compare their replies. The command has no method name.
        cx.add_reply(UNNAMED, &reply);
        // The command has taken effect on every node. A reply without a JSON form costs its caller the answer, and must
        // not make the nodes exit.
        Ok(serde_json::to_string(&reply).unwrap_or_default())
    }

    fn frees_space_raw(&self, command: &str) -> bool {
        parse("command", command).is_ok_and(|command| self.frees_space(&command))
    }

    fn query_raw(&self, _: &ApplyContext, query: &str) -> Result<RpcResult<Unwritten>, InvalidInput> {
        let answer = self.query(parse("query", query)?);
        let mut json = serde_json::to_string(&answer)
            .map_err(|error| InvalidInput(format!("the answer has no JSON form: {error}")))?;
        // The answer need not be `Send`, so it is serialized here. The closure only hands over the text.
        let unwritten: Unwritten = Box::new(move |_| Ok(std::mem::take(&mut json)));
        Ok(Ok(unwritten))
    }

    fn serializes_answers() -> bool {
        true
    }
}

/// Parses a command or a query. `what` says which, for the error.
fn parse<T: DeserializeOwned>(what: &str, json: &str) -> Result<T, InvalidInput> {
    serde_json::from_str(json).map_err(|error| InvalidInput(format!("invalid {what}: {error}")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use serde::Deserialize;

    use super::*;

    /// The words that were said, by how often.
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Words(BTreeMap<String, u64>);

    impl StateMachine for Words {
        type Command = String;
        type Reply = u64;
        type Query = ();
        type Answer = usize;

        fn apply(&mut self, word: String) -> u64 {
            let count = self.0.entry(word).or_default();
            *count += 1;
            *count
        }

        fn query(&self, (): ()) -> usize {
            self.0.len()
        }
    }

    fn said(words: &[&str]) -> Words {
        let mut state = Words::default();
        for word in words {
            state.apply((*word).to_owned());
        }
        state
    }

    #[test]
    fn commands_and_queries_are_json_and_errors_say_what_is_wrong_with_them() {
        let cx = ApplyContext::new(1, Duration::ZERO, 1);
        let mut words = said(&["one"]);
        assert_eq!(words.apply_raw(&cx, r#""one""#), Ok("2".to_owned()));
        assert_eq!(words.query_raw(&cx, "null").unwrap().unwrap()(String::new()).unwrap(), "1");
        let refused = Words::check_command("7").unwrap_err();
        assert_eq!(
            refused.to_string(),
            "invalid command: invalid type: integer `7`, expected a string at line 1 column 1"
        );
        assert_eq!(words.apply_raw(&cx, "7"), Err(refused));
        assert!(words.query_raw(&cx, "7").err().unwrap().0.starts_with("invalid query: "));
        assert_eq!(words, said(&["one", "one"]));
    }

    #[test]
    fn a_reply_without_a_json_form_does_not_undo_the_command() {
        #[derive(Default, Serialize, Deserialize)]
        struct Pairs(u64);

        impl StateMachine for Pairs {
            type Command = u64;
            type Reply = BTreeMap<Option<u8>, u64>;
            type Query = ();
            type Answer = u64;

            fn apply(&mut self, by: u64) -> Self::Reply {
                self.0 += by;
                BTreeMap::from([(None, self.0)])
            }

            fn query(&self, (): ()) -> u64 {
                self.0
            }
        }

        let cx = ApplyContext::new(1, Duration::ZERO, 1);
        let mut pairs = Pairs::default();
        assert_eq!(pairs.apply_raw(&cx, "2"), Ok(String::new()));
        assert_eq!(pairs.query_raw(&cx, "null").unwrap().unwrap()(String::new()).unwrap(), "2");
    }

    #[test]
    fn a_state_with_serde_is_saved_and_restored_as_json() {
        let mut restored = said(&["gone"]);
        restored.restore(&mut said(&["one", "two"]).snapshot()).unwrap();
        assert_eq!(restored, said(&["one", "two"]));
        assert!(Words::check_snapshot(&mut restored.snapshot()).is_ok());
        assert!(Words::check_snapshot(&mut &b"[]"[..]).is_err());
    }
}
