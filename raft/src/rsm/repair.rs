//! What keeps the data folder of a node usable: it finds and repairs damage, and keeps space free.

pub(super) mod rejoin;
mod rows;
pub(super) mod scrub;
