//! The service under test, and what a check sees of it.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use traitwire_schema::generator::Document;
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use super::invariants::AnyInvariant;
use super::rule::Violation;
use crate::error::RpcError;

/// A service under test. Its methods need not catch panics.
#[async_trait(?Send)]
pub trait Target {
    /// What it implements.
    fn services(&self) -> Vec<&'static ServiceDescriptor>;

    /// Whether it is a state machine. One has callers and timers, is deterministic, and has no streams to call.
    fn is_replicated(&self) -> bool;

    /// Returns to the initial state.
    fn reset(&mut self) -> Result<(), Violation>;

    /// Makes a call. `reply` is the schema of its reply.
    async fn call(&mut self, request: &Request, reply: &Document, seen: &mut Observation) -> Result<(), Violation>;

    /// How long the next step could usefully wait, given a random number. `None` if a wait would change nothing.
    fn choose_wait(&mut self, random: u64) -> Option<Duration>;

    /// Lets time pass.
    async fn wait(&mut self, time: Duration, seen: &mut Observation) -> Result<(), Violation>;

    /// The name of the caller in the current `CallContext`.
    fn current_caller(&self) -> Option<String> {
        None
    }

    /// Whether a method has `#[rpc(frees_space)]`.
    fn frees_space(&self, _method: &str) -> bool {
        false
    }

    /// What deserves a look by the author, such as what the check could not see.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// Checks an invariant from now on. The error says why it cannot.
    fn add_invariant(&mut self, _invariant: AnyInvariant) -> Result<(), String> {
        Err("invariants need a replicated service: the check cannot see the state of a plain server".to_owned())
    }

    /// The present state and its timers, as the next release would find them. `None` for a plain server.
    fn hand_over(&self) -> Option<Box<dyn Any>> {
        None
    }

    /// Makes [`Target::reset`] upgrade what an earlier release has handed over, and no longer use the initial state.
    fn take_over(&mut self, _handed_over: Box<dyn Any>) {}
}

/// A call that the check makes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Request {
    /// Its method.
    pub method: &'static MethodDescriptor,
    /// Its arguments, or the list of its items if the method takes a stream.
    pub arguments: Value,
    /// Whether the method takes a stream.
    pub sends_stream: bool,
    /// How long it may wait.
    pub timeout: Duration,
    /// The name of its caller.
    pub caller: Option<String>,
    /// Grows within a run, and stays when other calls are removed. So do ids and random numbers that follow from it.
    pub number: u64,
}

/// The hashes of the fields of a value, by their paths.
pub type Sums = BTreeMap<String, u32>;

/// The fields in which two values differ, such as `state.orders[..].cents`.
///
/// A missing field counts as empty, whose hash is zero.
pub fn differences(one: &Sums, other: &Sums) -> BTreeSet<String> {
    if one == other {
        return BTreeSet::new();
    }
    let differs = |path: &&String| one.get(*path).unwrap_or(&0) != other.get(*path).unwrap_or(&0);
    let readable = |path: &String| path.replace("/{}", "[..]").replace("/[]", "[..]").replace('/', ".");
    one.keys().chain(other.keys()).filter(differs).map(readable).collect()
}

/// What has happened in one step. A target fills it as it goes, so that it is also of use after a panic.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Observation {
    /// What the call has returned.
    pub outcome: Outcome,
    /// The JSON of each event or other item, with the name of the method that streams it.
    pub items: Vec<(&'static str, String)>,
    /// The timers that have begun to run, in the form of the log.
    pub timers: Vec<String>,
    /// Those that have returned an error, each with that.
    pub failed_timers: Vec<(String, RpcError)>,
    /// Whether the step has ended within the second copy of its call.
    pub is_in_second_copy: bool,
    /// The hashes of all replies and states that must be the same in each replay.
    pub digests: Vec<Sums>,
    /// The paths of the state that have changed.
    pub changed: BTreeSet<String>,
    /// The size of the state with its timers after a command.
    pub state_bytes: usize,
    /// For how long the call has waited, in real time.
    pub waited: Duration,
}

/// The result of a call.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum Outcome {
    /// There is none: the step is a wait, or the method has panicked or is still waiting.
    #[default]
    None,
    /// The arguments were refused, so the method has not run.
    Refused(RpcError),
    /// The method has returned an error.
    Failed(RpcError),
    /// The method has returned this JSON.
    Replied(String),
    /// The method has returned a stream.
    Streaming,
}
