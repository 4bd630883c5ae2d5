//! Keeps a cluster within its memory and its disks. `docs/internals/space.md` has the formulas, with examples.
//!
//! The `monitor` measures a node. From that, `quota` and `policy` compute a grant, and a leader admits commands only
//! within the `budget` that this grants. Such a refusal is never in the log, so nodes need not agree on their budgets.
//!
//! `shares` divides the rest of the memory. The limits of idempotency keys, stored replies and timers go into the log.

pub(super) mod budget;
pub(super) mod monitor;
pub(super) mod policy;
pub(super) mod quota;
pub(super) mod shares;
