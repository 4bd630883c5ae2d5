//! Leases and locks: nodes that die, a holder that is stopped for too long, and a store that is slow.

mod late_writers;
mod leaders;
mod waiting;
