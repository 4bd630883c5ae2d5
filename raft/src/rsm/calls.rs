//! What callers ask of a running state machine: commands, queries and frozen states, and the limits on them.

pub(super) mod admission;
pub(super) mod batch_room;
mod commands;
mod dedup;
pub(super) mod freeze;
mod guard;
pub(super) mod limits;
mod method_pace;
mod pause;
mod queries;
mod reads;
pub(super) mod rows;
pub(super) mod submission;
mod submit;
