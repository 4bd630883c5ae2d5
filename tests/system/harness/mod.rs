//! The tools of the other tests can be trusted.

mod proxy;
mod script;
mod soak_test;
