//! A contract with each option that needs something of a node. `.ci/light` builds it without the feature `node`.

#[cfg(feature = "node")]
use traitwire_raft::rsm::ApplyContext;

/// A number that callers raise.
#[traitwire::service(replicated, node_feature = "node", events = i64, state = State, grpc = "tally.v1")]
pub trait Tally {
    /// Adds to the number for a minute, and returns it.
    fn add(&mut self, cx: &TallyContext, #[rpc(field = 1)] by: i64) -> i64;

    /// Undoes an addition.
    #[rpc(timer)]
    fn take_back(&mut self, by: i64);

    /// The number.
    #[rpc(live)]
    fn value(&self, cx: &ApplyContext) -> i64;
}

/// The state.
#[cfg(feature = "node")]
pub type State = i64;

#[cfg(feature = "node")]
impl Tally for State {
    fn add(&mut self, cx: &TallyContext, by: i64) -> i64 {
        *self += by;
        cx.emit(by);
        cx.timer(cx.revision()).after(std::time::Duration::from_secs(60)).take_back(by);
        *self
    }

    fn take_back(&mut self, by: i64) {
        *self -= by;
    }

    fn value(&self, _: &ApplyContext) -> i64 {
        *self
    }
}
