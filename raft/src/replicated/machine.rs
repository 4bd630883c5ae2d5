//! Replicated services as a state machine.

use std::fmt;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use traitwire::RpcResult;
use traitwire::codegen::Unwritten;
use traitwire_raft_client::replicated::call::{LoggedCall, first_member, write_outcome};

use super::counts::CallCounts;
use super::methods::{Methods, invalid};
use super::task::worker_of;
use super::{Replicated, RunsTasksWith, TaskType, Worker};
use crate::rows::meter;
use crate::rsm::{ApplyContext, Digest, DynMachine, InvalidInput, PartType, RawStateMachine, Snapshot, Tree};
use crate::rules;

/// The state of replicated services as Raft keeps it.
pub struct Machine<R: Replicated> {
    state: R::State,
    prefetch: fn(&R::State, &mut dyn Iterator<Item = &str>),
    frees_space: fn(&R::State, &str, &str) -> bool,
    counts: Arc<CallCounts>,
    worker: Option<Worker>,
}

impl<R: Replicated> Machine<R> {
    /// Creates a machine with this initial state.
    pub fn new(state: R::State) -> Self {
        Self {
            state,
            prefetch: |_, _| {},
            frees_space: |_, _, _| false,
            counts: Arc::new(CallCounts::new(&R::services())),
            worker: None,
        }
    }

    /// Sets a function that sees the JSON arguments of the next calls before they are checked and run. See
    /// [`RawStateMachine::prefetch`].
    ///
    /// ```
    /// # #[traitwire::service(prefix = "table", replicated)]
    /// # pub trait Table {
    /// #     /// Reads a row.
    /// #     fn row(&self, number: usize) -> Option<u64>;
    /// # }
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// # struct Rows(Vec<u64>);
    /// # impl Table for Rows {
    /// #     fn row(&self, number: usize) -> Option<u64> {
    /// #         self.0.get(number).copied()
    /// #     }
    /// # }
    /// use traitwire_raft::replicated::Machine;
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Row {
    ///     number: usize,
    /// }
    ///
    /// # fn main() {
    /// let machine = Machine::<TableCalls<Rows>>::default().with_prefetch(|rows, calls| {
    ///     let upcoming: Vec<Row> = calls.filter_map(|arguments| serde_json::from_str(arguments).ok()).collect();
    ///     for row in upcoming {
    ///         std::hint::black_box(rows.0.get(row.number).copied());
    ///     }
    /// });
    /// # }
    /// ```
    #[must_use]
    pub fn with_prefetch(self, prefetch: fn(&R::State, &mut dyn Iterator<Item = &str>)) -> Self {
        Self { prefetch, ..self }
    }

    /// Sets a function that allows further calls once space is short, beside those of methods with
    /// `#[rpc(frees_space)]`. It gets the name of the method and its JSON arguments.
    #[must_use]
    pub fn with_frees_space(self, frees_space: fn(&R::State, &str, &str) -> bool) -> Self {
        Self { frees_space, ..self }
    }

    /// Sets what runs the tasks whenever the node leads. A node does not start without it if the service has tasks.
    #[must_use]
    pub fn with_tasks<W>(self, worker: W) -> Self
    where
        R: RunsTasksWith<W>,
    {
        self.with_worker(Some(worker_of::<R, W>(worker)))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_worker(self, worker: Option<Worker>) -> Self {
        Self { worker, ..self }
    }

    /// The state.
    pub fn state(&self) -> &R::State {
        &self.state
    }

    /// Answers a query. The outer error says that the call is invalid, and the inner result is that of the method. A
    /// panic is returned as the inner error, because retrying would not help.
    fn answer(&self, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<Unwritten>> {
        self.counts.add(method);
        // `meter::query` turns a panic, a timeout or a failed read of a table into an error.
        let answered = meter::query(method, || R::answer(&self.state, cx, method, arguments));
        let result = answered.unwrap_or_else(|error| Ok(Err(error)))?;
        if result.is_err() {
            self.counts.add_error(method);
        }
        Ok(result)
    }
}

/// Answers a query, given the name of its method and its arguments.
type AnswerQuery = fn(&dyn DynMachine, &ApplyContext, &str, &str) -> RpcResult<RpcResult<Unwritten>>;

/// What replicated services need of a [`Machine`] behind a [`DynMachine`].
#[derive(Clone, Copy)]
pub(super) struct MachineAccess {
    pub(super) methods: &'static Methods,
    pub(super) answer: AnswerQuery,
    pub(super) counts: fn(&dyn DynMachine) -> Arc<CallCounts>,
}

impl MachineAccess {
    pub(super) fn for_services<R: Replicated>() -> Self {
        Self {
            methods: Methods::for_services::<R>(),
            answer: |machine, cx, method, arguments| machine.downcast::<Machine<R>>().answer(cx, method, arguments),
            counts: |machine| machine.downcast::<Machine<R>>().counts.clone(),
        }
    }
}

impl<R: Replicated<State: Default>> Default for Machine<R> {
    fn default() -> Self {
        Self::new(R::State::default())
    }
}

impl<R: Replicated> fmt::Debug for Machine<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = Methods::for_services::<R>().service_names();
        f.debug_struct("Machine").field("services", &services).finish_non_exhaustive()
    }
}

// Commands are read in place from the entry of the log.
impl<R: Replicated> RawStateMachine for Machine<R> {
    fn command_names() -> Vec<&'static str> {
        Methods::for_services::<R>().command_names()
    }

    fn pausable_methods() -> Vec<(&'static str, &'static [&'static str])> {
        Methods::for_services::<R>().pausable()
    }

    fn service_versions() -> Vec<(&'static str, RangeInclusive<u32>)> {
        Methods::for_services::<R>().service_versions()
    }

    fn emits_events() -> bool {
        Methods::for_services::<R>().event_stream().is_some()
    }

    fn task_types() -> Vec<TaskType> {
        R::tasks()
    }

    fn worker(&self) -> Option<Worker> {
        self.worker.clone()
    }

    fn check_timer_call(call: &str) -> Result<(), InvalidInput> {
        LoggedCall::read(call, |name, arguments| {
            if R::method(name).is_some_and(|method| method.is_read_only()) {
                return Err(InvalidInput(format!("`{name}` is a query")));
            }
            R::check_timer(name, arguments).map_err(invalid)
        })
    }

    fn state_part_types() -> Option<Tree<PartType>> {
        Some(R::part_types())
    }

    fn state_parts(&self) -> Vec<&dyn Snapshot> {
        R::parts(&self.state)
    }

    fn state_parts_mut(&mut self) -> Vec<&mut dyn Snapshot> {
        R::parts_mut(&mut self.state)
    }

    fn upgrade_service(&mut self, cx: &ApplyContext, service: &str, to: u32) {
        R::upgrade_service(&mut self.state, cx, service, to);
    }

    fn check_command(command: &str) -> Result<Option<&'static str>, InvalidInput> {
        Methods::for_services::<R>().check_command(command)
    }

    fn check_command_version(command: &str, version_of: &dyn Fn(&str) -> u32) -> Result<(), InvalidInput> {
        Methods::for_services::<R>().check_version(command, version_of)
    }

    fn variant_names() -> Option<Vec<String>> {
        Some(Methods::for_services::<R>().variant_names())
    }

    fn variants_in(command: &str) -> Result<Vec<String>, InvalidInput> {
        Methods::for_services::<R>().variants_in(command)
    }

    /// Runs a command or a timer, and returns its reply or its error as JSON. Fails only if the call is invalid.
    fn apply_raw(&mut self, cx: &ApplyContext, command: &str) -> Result<String, InvalidInput> {
        LoggedCall::read(command, |name, arguments| {
            self.counts.add(name);
            let result = match R::run(&mut self.state, cx, name, arguments) {
                Ok(result) => result,
                Err(error) => {
                    let has_unknown_method = || R::method(name).is_none() && !R::is_timer(name);
                    return rules::versions::reply_to_unreadable(invalid(error), has_unknown_method);
                }
            };
            // Nodes compare digests of their replies. For an error, only its code enters the digest, not its message.
            if let Err(error) = &result {
                cx.add_reply(name, error.code().as_str());
                self.counts.add_error(name);
            }
            Ok(write_outcome(name, cx.for_caller(result)))
        })
    }

    fn prefetch(&self, upcoming: &mut dyn Iterator<Item = &str>) {
        // A call is an object with one member, such as `{"counter.add":{"by":2}}`, whose value is the arguments.
        let mut arguments = upcoming.filter_map(first_member).map(|(_, arguments)| arguments);
        // The arguments may be invalid, and a mere hint must not stop the node.
        let _ = catch_unwind(AssertUnwindSafe(|| (self.prefetch)(&self.state, &mut arguments)));
    }

    fn frees_space_raw(&self, command: &str) -> bool {
        let Ok((name, arguments)) = LoggedCall::parts(command) else { return false };
        // The call may use an alias, so the method's own name is looked up.
        let Some(method) = R::method(name) else { return false };
        R::frees_space(method.name) || (self.frees_space)(&self.state, method.name, arguments)
    }

    fn query_raw(&self, cx: &ApplyContext, query: &str) -> Result<RpcResult<Unwritten>, InvalidInput> {
        LoggedCall::read(query, |name, arguments| self.answer(cx, name, arguments).map_err(invalid))
    }

    fn serializes_answers() -> bool {
        true
    }
}

impl<R: Replicated> Snapshot for Machine<R> {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        self.state.snapshot()
    }

    fn is_copied_by_snapshots(&self) -> bool {
        self.state.is_copied_by_snapshots()
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        self.state.snapshot_bytes_estimate()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.state.restore(snapshot)
    }

    fn note_restored(&mut self, revision: u64) {
        self.state.note_restored(revision);
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        R::State::check_snapshot(snapshot)
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        self.state.add_to_digest(digest);
    }
}
