//! What keeps the data folder of a node usable: it finds and repairs damage, and keeps space free.

pub(super) mod memory;
mod rows;
pub(super) mod scrub;
pub(super) mod space;
pub(super) mod start_over;
