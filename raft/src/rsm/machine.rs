//! What a state machine implements and works with: its traits, the context of a command, its digests, its snapshots and
//! its versions.

pub(super) mod context;
pub(crate) mod digest;
pub mod hints;
pub(crate) mod parts;
pub(crate) mod pieces;
pub(crate) mod program;
pub(crate) mod saved;
pub(crate) mod snapshot;
pub(super) mod state_machine;
pub(crate) mod version;
