//! Runs the commands of a history, and records them.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use traitwire::codegen::{text, to_wire};
use traitwire::sync::Mutex;
use traitwire::{Bytes, MethodDescriptor, RpcClient, RpcResult, Server, ServiceDescriptor};

use super::{Calls, Line, Tested};
use crate::access::caller_name;
use crate::replicated::machine::MachineAccess;
use crate::rsm::effects::Effects;
use crate::rsm::machine::digest::Sums;
use crate::rsm::machine::version::Versions;
use crate::rsm::{ApplyContext, Digest, DynMachine, Parts, Tree};
use crate::services::raft::SnapshotBytes;
use crate::services::replicated::call::{LoggedCall, read_outcome};

/// How many timers run after the last call: with one key, and in all. Timers may keep setting others.
const LATER_RUNS_PER_KEY: u32 = 3;
const LATER_RUNS_MAX: usize = 1_000;

/// A state that runs commands as a node would.
pub(super) struct Running {
    pub(super) machine: Box<dyn DynMachine>,
    pub(super) versions: Versions,
    pub(super) index: u64,
    /// The time, once it no longer follows from the index.
    pub(super) later_ms: Option<u64>,
    /// The parts that a recorded history has. Services may have been added since.
    pub(super) places: Option<Tree<usize>>,
    effects: Effects,
}

impl Running {
    pub(super) fn new(machine: Box<dyn DynMachine>, versions: Versions) -> Self {
        Self { machine, versions, index: 0, later_ms: None, places: None, effects: Effects::default() }
    }

    pub(super) fn context(&self) -> ApplyContext {
        let time = self.later_ms.map_or(Duration::from_secs(self.index), Duration::from_millis);
        ApplyContext::new(self.index, time, self.index).in_log(self.versions.clone())
    }

    /// Returns the reply to a command, and its digest.
    pub(super) fn run(&mut self, call: &str, caller: Option<&str>) -> Result<(String, Sums), String> {
        self.index += 1;
        let (cx, mut digest) = (caller.into_iter().fold(self.context(), ApplyContext::with_caller), None);
        let reply = cx.digesting(&mut digest, || self.machine.apply_raw(&cx, call)).map_err(|error| error.0)?;
        self.effects.take_from(&cx);
        Ok((reply, digest.unwrap_or_default().sums()))
    }

    /// Runs a command, and adds its line. Returns its reply.
    fn record(&mut self, lines: &mut Vec<Line>, call: String, caller: Option<String>) -> RpcResult<String> {
        let (reply, reply_digest) = self.run(&call, caller.as_deref()).map_err(traitwire::RpcError::internal)?;
        let (later_ms, state_digest) = (self.later_ms, self.digest());
        lines.push(Line::Command { call, caller, later_ms, reply: reply.clone(), reply_digest, state_digest });
        Ok(reply)
    }

    fn record_pending_timers(&mut self, lines: &mut Vec<Line>) -> RpcResult<()> {
        let mut runs = BTreeMap::new();
        for _ in 0..LATER_RUNS_MAX {
            // The last millisecond stands for never.
            let Some(timer) = self.effects.take_due(u64::MAX - 1) else { break };
            let count = runs.entry(timer.key().to_owned()).or_insert(0);
            *count += 1;
            if *count <= LATER_RUNS_PER_KEY {
                self.later_ms = Some(timer.due_ms.max(self.context().time_ms()));
                self.record(lines, timer.call().to_owned(), None)?;
            }
        }
        Ok(())
    }

    pub(super) fn digest(&self) -> Sums {
        let mut digest = Digest::default();
        match &self.places {
            Some(places) => places.add_parts_to(&mut digest, &self.machine.state_parts()),
            None => self.machine.add_to_digest(&mut digest),
        }
        digest.sums()
    }

    pub(super) fn snapshot(&self) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let check = self.machine.machine_type().check_snapshot;
        let saved = self.machine.snapshot().read_to_end(&mut bytes).and_then(|_| check(&mut &bytes[..]));
        saved.map(|()| bytes).map_err(|error| format!("the state cannot be saved: {error}"))
    }
}

pub(super) fn record(tested: &Tested<'_>, versions: Versions, calls: Calls<'_>) -> Result<Vec<Line>, String> {
    let recorded = Arc::new(Mutex::new((Running::new((tested.first)(), versions), Vec::new())));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let client =
        async { calls(RpcClient::in_process(Recorder { recorded: recorded.clone(), access: tested.access })).await };
    runtime.map_err(|error| error.to_string())?.block_on(client);
    let (running, lines) = &mut *recorded.lock();
    if lines.is_empty() {
        return Err("no command was called, so there is no history".to_owned());
    }
    let parts = Parts::new(&*(tested.first)()).layout();
    let snapshot = Line::Snapshot { parts, bytes: SnapshotBytes(running.snapshot()?.into()), digest: running.digest() };
    running.record_pending_timers(lines).map_err(|error| error.to_string())?;
    lines.push(snapshot);
    Ok(std::mem::take(lines))
}

/// Serves a state, and notes its commands.
struct Recorder {
    recorded: Arc<Mutex<(Running, Vec<Line>)>>,
    access: MachineAccess,
}

#[traitwire::async_trait]
impl Server for Recorder {
    async fn dispatch(&self, name: &str, args: String) -> String {
        let result = self.try_dispatch(name, args.into()).await;
        to_wire(result.map(|reply| String::from_utf8_lossy(&reply).into_owned()))
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let method = self.access.methods.find(name)?;
        let args = self.access.methods.checked(method, args)?;
        let (running, lines) = &mut *self.recorded.lock();
        if method.is_read_only() {
            let mut write = (self.access.answer)(&*running.machine, &running.context(), method.name, text(&args)?)??;
            return write(String::new()).map(Bytes::from);
        }
        let call = LoggedCall::write(method.name, &args)?.get().to_owned();
        // The time is fixed first, so that a timer which sets itself again cannot keep this going.
        let now_ms = (running.index + 1) * 1_000;
        while let Some(timer) = running.effects.take_due(now_ms) {
            running.record(lines, timer.call().to_owned(), None)?;
        }
        let reply = running.record(lines, call, caller_name::current(""))?;
        let outcome = serde_json::value::RawValue::from_string(reply);
        read_outcome(outcome.map_err(|error| traitwire::RpcError::internal(error.to_string()))?)
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        (self.access.methods.method)(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.access.methods.services)()
    }
}
