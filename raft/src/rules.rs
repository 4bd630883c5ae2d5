//! The rules that keep a replicated service right, each as one function that the logic calls.
//!
//! They stand apart from the logic so that tests can break them one at a time: with the feature `bugs`, a test seeds
//! one of [`crate::bugs`], and the rule that it breaks gives a wrong answer. Without the feature, every rule is exactly
//! what its documentation says. A closure among the arguments has what only a broken rule would use.
//!
//! The rules that need the types of the applied state are in `rsm/state/rules.rs` and `rsm/effects/rules.rs`.

#[cfg(any(feature = "cli", feature = "bugs"))]
pub(crate) mod archive;
pub(crate) mod calls;
pub(crate) mod effects;
pub(crate) mod health;
pub(crate) mod snapshots;
pub(crate) mod versions;
