//! What a state machine implements and works with: its traits, the context of a command, its digests, its snapshots and
//! its versions.

pub(crate) mod cbor;
pub(super) mod context;
pub(crate) mod digest;
pub mod hints;
pub(crate) mod parts;
pub(crate) mod pieces;
pub(crate) mod savepoint;
pub(crate) mod snapshot;
pub(super) mod state_machine;
pub(crate) mod supported;
pub(crate) mod task;
pub(crate) mod task_id;
pub(super) mod timer_turn;
pub(crate) mod version;
pub(crate) mod worker;
mod worker_threads;
#[cfg_attr(not(feature = "tables"), allow(dead_code, reason = "only tables write rows"))]
pub(crate) mod written;
