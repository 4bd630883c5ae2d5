//! Consistency checks: the nodes compare digests of their replies and of their states.
//!
//! `policy` says when the leader begins a check, `tally` what it concludes from the reports, and `tracker` keeps a
//! node's own digests, with those of its changed `rows`. `docs/internals/state-machine.md` has the whole picture.

pub(super) mod policy;
pub(super) mod rows;
pub(super) mod tally;
pub(super) mod tracker;
