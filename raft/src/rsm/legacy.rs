//! What only the data of earlier releases needs: logs below version 7 of `rsm`, and their formats.
//!
//! Such a log must replay exactly as it ran, because callers have seen the results. Nothing new is written by its
//! rules: a leader first raises it to version 7, and a snapshot of it has today's format.
//!
//! | file | subject |
//! |---|---|
//! | `rules` | the one table from a version to the rules by which its entries run |
//! | `read` | turns old decisions into today's, and reads the field of a snapshot's header that has lost its use |
//! | `identity` | adopts a data directory that has no identity |
//!
//! No other file compares a version of `rsm` below 7. The frozen data in `tests/releases/` covers each rule.

pub(super) mod identity;
pub(super) mod read;
pub(crate) mod rules;
