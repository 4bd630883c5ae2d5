//! What callers ask of a running state machine: commands, queries and frozen states, and the limits on them.

pub(super) mod commands;
pub(super) mod dedup;
pub(super) mod freeze;
pub(super) mod limits;
mod queries;
pub(super) mod reads;
pub(super) mod submit;
