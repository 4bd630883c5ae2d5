//! When a snapshot is due.

pub(super) mod freeze_time;
pub(super) mod tables;
