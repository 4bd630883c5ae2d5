//! The tests of the checker, in one program.
#![allow(clippy::unwrap_used)]

mod support;

mod agreement;
mod histories;
