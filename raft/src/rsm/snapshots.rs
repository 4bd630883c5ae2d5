//! When a node takes a snapshot. `docs/internals/snapshots.md` lists the reasons, and explains them.
//!
//! `policy` decides. Its inputs are the `requests` of other tasks, the `dirty_rows` of the `tables`, the
//! `freeze_time`, and the `failures` so far. The task that gathers them, and saves the snapshot, is [`super::apply`].

pub(super) mod dirty_rows;
pub(super) mod failures;
pub(super) mod freeze_time;
pub(super) mod policy;
pub(super) mod readability;
pub(super) mod reason;
pub(super) mod requests;
pub(super) mod tables;
