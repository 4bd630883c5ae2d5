//! The members of a cluster of processes change while it runs.
mod bad_input;
mod changes;
mod crashes;
pub(crate) mod operator;
mod rounds;
mod transfer;
