//! Runs the commands of a history, and records them.

use std::collections::BTreeMap;
use std::io::Read;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use traitwire::codegen::{text, to_wire};
use traitwire::sync::Mutex;
use traitwire::{Bytes, MethodDescriptor, RpcClient, RpcResult, Server, ServiceDescriptor};
use traitwire_raft_client::replicated::call::{LoggedCall, read_outcome};

use super::{Calls, HistoryLine, TestedServices};
use crate::access::caller_name;
use crate::replicated::machine::MachineAccess;
use crate::rsm::dispatcher::attempt;
use crate::rsm::effects::{EndedAttempt, StoredTask, TaskState, Timer};
use crate::rsm::machine::digest::Sums;
use crate::rsm::machine::task::Verdict;
use crate::rsm::machine::version::Versions;
use crate::rsm::machine::worker::Worker;
use crate::rsm::runner::{Rules, RunDigests, Runner, Step};
use crate::rsm::{ApplyContext, Digest, DynMachine, Parts, Tree};
use crate::services::raft::SnapshotBytes;

/// How many timers run after the last call: with one key, and in all. Timers may keep setting others.
const LATER_RUNS_PER_KEY: u32 = 3;
const LATER_RUNS_MAX: usize = 1_000;

/// How many attempts of tasks follow one call. A `then` may keep starting tasks.
const ATTEMPTS_PER_CALL_MAX: usize = 200;

/// A state that runs commands as a node would.
pub(super) struct HistoryRunner {
    pub(super) machine: Box<dyn DynMachine>,
    pub(super) versions: Versions,
    /// The index of the last command. Command `n` runs at second `n`.
    pub(super) index: u64,
    /// The time, once it no longer follows from the index.
    pub(super) later_ms: Option<u64>,
    /// The parts that a recorded history has. Services may have been added since.
    pub(super) part_positions: Option<Tree<usize>>,
    rules: Rules,
    runner: Runner,
}

impl HistoryRunner {
    pub(super) fn new(machine: Box<dyn DynMachine>, versions: Versions, rules: Rules) -> Self {
        Self { machine, versions, index: 0, later_ms: None, part_positions: None, rules, runner: Runner::default() }
    }

    /// The context at the current index, which is also the seed of its random numbers.
    fn context(&self) -> ApplyContext {
        let time = self.later_ms.map_or(Duration::from_secs(self.index), Duration::from_millis);
        ApplyContext::new(self.index, time, self.index).with_log_versions(self.versions.clone())
    }

    fn query_context(&self) -> ApplyContext {
        let mut cx = self.context();
        self.runner.set_query_time(self.rules.rsm, &mut cx);
        cx
    }

    /// Runs the next command or timer, and keeps the timers that it sets. Returns its reply, and the digest of that
    /// reply. The error says that the call is invalid; an error of the method itself is a reply. A panic is passed on.
    fn run(&mut self, step: Step<'_>, call: &str, caller: Option<&str>) -> Result<(String, Sums), String> {
        self.index += 1;
        let mut cx = self.context();
        if let Some(caller) = caller {
            cx = cx.with_caller(caller);
        }
        let mut digests = RunDigests::default();
        let ran = self.runner.run(self.rules, step, &mut cx, &mut digests, |cx| self.machine.apply_raw(cx, call));
        let reply = ran.result.unwrap_or_else(|panic| resume_unwind(panic)).map_err(|error| error.0)?;
        Ok((reply, digests.replies.unwrap_or_default().sums()))
    }

    /// Like [`HistoryRunner::run`], for a recorded line. `timer_key` is set if it was a timer.
    pub(super) fn repeat(
        &mut self,
        timer_key: Option<&str>,
        call: &str,
        caller: Option<&str>,
    ) -> Result<(String, Sums), String> {
        let timer = timer_key.and_then(|key| self.runner.effects.take(key));
        self.run(timer.as_deref().map_or(Step::Command, Step::Timer), call, caller)
    }

    pub(super) fn end_attempt(&mut self, ended: &EndedAttempt) {
        self.runner.effects.end_attempts(std::slice::from_ref(ended), self.context().time_ms());
    }

    fn oldest_pending_task(&self) -> Option<Arc<StoredTask>> {
        self.runner.effects.read_tasks(|tasks| tasks.iter().find(|task| task.state == TaskState::Pending).cloned())
    }

    /// Adds the line of an attempt, and runs the `then` of its task if that has an outcome now.
    fn record_attempt(&mut self, lines: &mut Vec<HistoryLine>, id: &str, mut ended: EndedAttempt) -> RpcResult<()> {
        // A wait is random, and nothing here waits.
        if let Verdict::Retry { wait_ms, .. } = &mut ended.verdict {
            *wait_ms = 0;
        }
        self.end_attempt(&ended);
        lines.push(HistoryLine::Attempt(ended));
        if let Some(then) = self.runner.effects.take(id) {
            self.record_timer(lines, &then)?;
        }
        Ok(())
    }

    /// Raises the version of a service, and runs its upgrade method. That takes an index, as an entry of the log would.
    pub(super) fn upgrade(&mut self, service: &str, to: u32) {
        self.versions.set(service, to);
        self.index += 1;
        let mut cx = self.context();
        self.runner.run_upgrade(self.rules, &mut cx, |cx| self.machine.upgrade_service(cx, service, to));
    }

    /// Replaces the state by that of a snapshot, which has no timers.
    pub(super) fn restore(&mut self, machine: Box<dyn DynMachine>) {
        self.machine = machine;
        self.runner = Runner::default();
        self.later_ms = None;
    }

    /// Runs a command or a timer, and adds its line. Returns its reply.
    fn record(
        &mut self,
        lines: &mut Vec<HistoryLine>,
        step: Step<'_>,
        call: String,
        caller: Option<String>,
    ) -> RpcResult<String> {
        let (reply, reply_digest) = self.run(step, &call, caller.as_deref()).map_err(traitwire::RpcError::internal)?;
        let timer = if let Step::Timer(timer) = step { Some(timer.key().to_owned()) } else { None };
        lines.push(HistoryLine::Command {
            call,
            caller,
            timer,
            later_ms: self.later_ms,
            reply: reply.clone(),
            reply_digest,
            state_digest: self.digest(),
        });
        Ok(reply)
    }

    fn record_timer(&mut self, lines: &mut Vec<HistoryLine>, timer: &Timer) -> RpcResult<String> {
        self.record(lines, Step::Timer(timer), timer.call().to_owned(), None)
    }

    /// The digest of the state, without the services that the recorded history does not know.
    pub(super) fn digest(&self) -> Sums {
        let mut digest = Digest::default();
        match &self.part_positions {
            Some(positions) => positions.add_parts_to(&mut digest, &self.machine.state_parts()),
            None => self.machine.add_to_digest(&mut digest),
        }
        digest.sums()
    }

    /// Saves the state, and checks that the snapshot can be read again.
    pub(super) fn snapshot(&self) -> Result<Vec<u8>, String> {
        let cannot_save = |error| format!("the state cannot be saved: {error}");
        let check_snapshot = self.machine.machine_type().check_snapshot;
        let mut bytes = Vec::new();
        self.machine.snapshot().read_to_end(&mut bytes).map_err(cannot_save)?;
        check_snapshot(&mut &bytes[..]).map_err(cannot_save)?;
        Ok(bytes)
    }
}

/// Runs the calls of a test on the initial state, and returns the lines of their history without the header.
pub(super) fn record(
    tested: &TestedServices<'_>,
    versions: Versions,
    calls: Calls<'_>,
) -> Result<Vec<HistoryLine>, String> {
    let runner = HistoryRunner::new((tested.initial_state)(), versions, Rules::NEWEST);
    let recording = Arc::new(Mutex::new(Recording { runner, lines: Vec::new() }));
    let recorder = Recorder { recording: recording.clone(), access: tested.access, worker: tested.worker.clone() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(async { calls(RpcClient::in_process(recorder.clone())).await });

    // The snapshot is the last line, but holds the state before the pending timers have run.
    let snapshot = recorder.snapshot_line(tested)?;
    runtime.block_on(recorder.record_pending_timers()).map_err(|error| error.to_string())?;
    let mut lines = std::mem::take(&mut recording.lock().lines);
    lines.push(snapshot);
    Ok(lines)
}

/// A history while it is recorded.
struct Recording {
    runner: HistoryRunner,
    lines: Vec<HistoryLine>,
}

/// Serves a state, and notes its commands.
#[derive(Clone)]
struct Recorder {
    recording: Arc<Mutex<Recording>>,
    access: MachineAccess,
    worker: Option<Worker>,
}

impl Recorder {
    /// Answers a query without recording it. Runs a command after the timers that are due, and records all of them.
    fn call(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let method = self.access.methods.find(name)?;
        let args = self.access.methods.checked(method, args)?;
        let Recording { runner, lines } = &mut *self.recording.lock();
        if method.is_read_only() {
            // A query returns a function that writes its answer as JSON.
            let mut write =
                (self.access.answer)(&*runner.machine, &runner.query_context(), method.name, text(&args)?)??;
            return write(String::new()).map(Bytes::from);
        }
        let call = LoggedCall::write(method.name, &args)?.get().to_owned();
        // In a history, the command with index n happens at second n. The timers that are due by then run before it.
        // That time is fixed first. Each timer takes a second, so one that sets itself again is soon due after it.
        let now_ms = (runner.index + 1) * 1_000;
        while let Some(timer) = runner.runner.effects.take_due(now_ms) {
            runner.record_timer(lines, &timer)?;
        }
        let reply = runner.record(lines, Step::Command, call, caller_name::current_without_cluster())?;
        // The reply holds the method's value or its error, as JSON. `read_outcome` turns it into a result.
        let outcome = serde_json::value::RawValue::from_string(reply);
        read_outcome(outcome.map_err(|error| traitwire::RpcError::internal(error.to_string()))?)
    }

    /// Runs the pending tasks to their ends, from the oldest on.
    async fn record_tasks(&self) -> RpcResult<()> {
        let Some(worker) = &self.worker else { return Ok(()) };
        for _ in 0..ATTEMPTS_PER_CALL_MAX {
            let Some(task) = self.recording.lock().runner.oldest_pending_task() else { break };
            let worked = worker.tasks().iter().find(|worked| worked.declared.method.name == task.method());
            let ended = attempt(worked.expect("this binary has started it"), &task).await;
            let Recording { runner, lines } = &mut *self.recording.lock();
            runner.record_attempt(lines, &task.id, ended)?;
        }
        Ok(())
    }

    /// Lets time pass after the last call: runs the pending timers, each at its time, and adds their lines. Timers may
    /// keep setting others, so the runs are limited, both for each key and in all.
    async fn record_pending_timers(&self) -> RpcResult<()> {
        let mut runs_by_key = BTreeMap::new();
        for _ in 0..LATER_RUNS_MAX {
            // This takes the next timer however late it is due, except at `u64::MAX`, which stands for never.
            let Some(timer) = self.recording.lock().runner.runner.effects.take_due(u64::MAX - 1) else { break };
            let count = runs_by_key.entry(timer.key().to_owned()).or_insert(0);
            *count += 1;
            // A timer beyond the limit is dropped, which ends one that keeps setting itself.
            if *count <= LATER_RUNS_PER_KEY {
                self.record_later_timer(&timer)?;
                self.record_tasks().await?;
            }
        }
        Ok(())
    }

    fn record_later_timer(&self, timer: &Timer) -> RpcResult<()> {
        let Recording { runner, lines } = &mut *self.recording.lock();
        runner.later_ms = Some(timer.due_ms.max(runner.context().time_ms()));
        runner.record_timer(lines, timer).map(drop)
    }

    fn snapshot_line(&self, tested: &TestedServices<'_>) -> Result<HistoryLine, String> {
        let Recording { runner, lines } = &*self.recording.lock();
        if lines.is_empty() {
            return Err("no command was called, so there is no history".to_owned());
        }
        // The layout names the services whose states the snapshot contains.
        let parts = Parts::new(&*(tested.initial_state)()).layout();
        Ok(HistoryLine::Snapshot { parts, bytes: SnapshotBytes(runner.snapshot()?.into()), digest: runner.digest() })
    }
}

#[traitwire::async_trait]
impl Server for Recorder {
    async fn dispatch(&self, name: &str, args: String) -> String {
        let result = self.try_dispatch(name, args.into()).await;
        to_wire(result.map(|reply| String::from_utf8_lossy(&reply).into_owned()))
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let result = self.call(name, args);
        self.record_tasks().await?;
        result
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        (self.access.methods.method)(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.access.methods.services)()
    }
}
