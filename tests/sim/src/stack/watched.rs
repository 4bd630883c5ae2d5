//! Replicated services that report to a witness what each node runs.

use std::io::{self, Read};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use traitwire::codegen::Unwritten;
use traitwire::{Invariants, MethodDescriptor, RpcResult, ServiceDescriptor};
use traitwire_raft::replicated::{Replicated, TaskType};
use traitwire_raft::rsm::{ApplyContext, Digest, Effect, PartType, Snapshot, Tree};
use traitwire_raft_core::services::raft::NodeId;

use super::witness::{Step, Witness};
use crate::violation::{Rule, Violation};

/// Services whose commands are recorded.
pub(super) struct Watched<R>(PhantomData<fn() -> R>);

/// The state of [`Watched`] services on one node.
pub(super) struct WatchedState<S> {
    pub(super) state: S,
    pub(super) node: NodeId,
    pub(super) witness: Arc<Witness>,
    pub(super) invariants: NewestInvariants<S>,
}

/// The invariants of a release. They need not hold until its versions are in force.
pub(super) struct NewestInvariants<S> {
    lists: Vec<Invariants<S>>,
    versions: Vec<(&'static ServiceDescriptor, u32)>,
}

impl<S> NewestInvariants<S> {
    pub(super) fn new<R: Replicated>(lists: &[Invariants<S>]) -> Self {
        let services = if lists.is_empty() { Vec::new() } else { R::services() };
        let versions = services.into_iter().map(|service| (service, service.version)).collect();
        Self { lists: lists.to_vec(), versions }
    }

    fn check(&self, state: &S, cx: &ApplyContext, step: &str, witness: &Witness) {
        let is_in_force = |(service, newest): &(&ServiceDescriptor, u32)| {
            let probe = cx.clone();
            probe.enter(service, *newest);
            probe.version() == *newest
        };
        if self.versions.iter().all(is_in_force)
            && let Some(name) = self.lists.iter().find_map(|list| list.first_broken(state))
        {
            let what = format!("the invariant \"{name}\" does not hold after {step} at index {}", cx.revision());
            witness.log.broken(Violation::new(Rule::NoPanic, what));
        }
    }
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

    fn tasks() -> Vec<TaskType> {
        R::tasks()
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
        WatchedState { state, node, witness, invariants }: &mut Self::State,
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
        invariants.check(state, cx, method, witness);
        let method = method.to_owned();
        let arguments = arguments.to_owned();
        let step = Step::Command { is_timer: R::is_timer(&method), method, arguments, outcome: outcome.clone() };
        witness.applied(*node, before, (step, effects_in(cx)), state);
        Ok(outcome)
    }

    fn upgrade_service(
        WatchedState { state, node, witness, invariants }: &mut Self::State,
        cx: &ApplyContext,
        service: &str,
        to: u32,
    ) {
        let before = cx.clone();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| R::upgrade_service(state, cx, service, to))) {
            witness.upgrade_panicked(service, to);
            resume_unwind(panic);
        }
        invariants.check(state, cx, "the upgrade", witness);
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
