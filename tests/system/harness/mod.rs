//! The tools of the other tests can be trusted.

mod proxy;
mod soak_test;
