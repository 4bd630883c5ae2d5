//! Replicated services that report to a witness what each node runs.

use std::io::{self, Read};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use traitwire::codegen::Unwritten;
use traitwire::{MethodDescriptor, RpcResult, ServiceDescriptor};
use traitwire_raft::replicated::Replicated;
use traitwire_raft::rsm::{ApplyContext, Digest, Effect, PartType, Snapshot, Tree};
use traitwire_raft::services::raft::NodeId;

use super::witness::{Step, Witness};

/// Services whose commands are recorded.
pub(super) struct Watched<R>(PhantomData<fn() -> R>);

/// The state of [`Watched`] services on one node.
pub(super) struct WatchedState<S> {
    pub(super) state: S,
    pub(super) node: NodeId,
    pub(super) witness: Arc<Witness>,
}

impl<R: Replicated> Replicated for Watched<R> {
    type State = WatchedState<R::State>;

    fn services() -> Vec<&'static ServiceDescriptor> {
        R::services()
    }

    fn method(name: &str) -> Option<&'static MethodDescriptor> {
        R::method(name)
    }

    fn check(method: &str, arguments: &str) -> RpcResult<()> {
        R::check(method, arguments)
    }

    fn is_timer(method: &str) -> bool {
        R::is_timer(method)
    }

    fn check_timer(method: &str, arguments: &str) -> RpcResult<()> {
        R::check_timer(method, arguments)
    }

    fn part_types() -> Tree<PartType> {
        R::part_types()
    }

    fn parts(watched: &Self::State) -> Vec<&dyn Snapshot> {
        R::parts(&watched.state)
    }

    fn parts_mut(watched: &mut Self::State) -> Vec<&mut dyn Snapshot> {
        R::parts_mut(&mut watched.state)
    }

    fn run(
        WatchedState { state, node, witness }: &mut Self::State,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<String>> {
        let before = cx.clone();
        let outcome =
            catch_unwind(AssertUnwindSafe(|| R::run(state, cx, method, arguments))).unwrap_or_else(|panic| {
                witness.panicked(method, arguments);
                resume_unwind(panic)
            })?;
        let (method, arguments) = (method.to_owned(), arguments.to_owned());
        let step = Step::Command { is_timer: R::is_timer(&method), method, arguments, outcome: outcome.clone() };
        witness.applied(*node, before, (step, effects_in(cx)), state);
        Ok(outcome)
    }

    fn upgrade_service(
        WatchedState { state, node, witness }: &mut Self::State,
        cx: &ApplyContext,
        service: &str,
        to: u32,
    ) {
        let before = cx.clone();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| R::upgrade_service(state, cx, service, to))) {
            witness.upgrade_panicked(service, to);
            resume_unwind(panic);
        }
        witness.applied(*node, before, (Step::Upgrade { service: service.to_owned(), to }, effects_in(cx)), state);
    }

    fn answer(
        WatchedState { state, witness, .. }: &Self::State,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<Unwritten>> {
        R::answer(state, &witness.context(cx), method, arguments)
    }
}

pub(super) fn effects_in(cx: &ApplyContext) -> Vec<Effect> {
    let mut effects = Vec::new();
    cx.peek_effects(|effect| effects.push(effect.clone()));
    effects
}

impl<S: Snapshot> Snapshot for WatchedState<S> {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        self.state.snapshot()
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        self.state.snapshot_bytes_estimate()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.state.restore(snapshot)
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        S::check_snapshot(snapshot)
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        self.state.add_to_digest(digest);
    }
}
