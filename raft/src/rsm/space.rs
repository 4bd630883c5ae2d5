//! The quota and the disk.

pub(super) mod budget;
pub(super) mod memory;
pub(super) mod monitor;
