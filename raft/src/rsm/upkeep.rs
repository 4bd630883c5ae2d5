//! What keeps the data folder of a node usable: it finds and repairs damage.

pub(super) mod scrub;
pub(super) mod start_over;
