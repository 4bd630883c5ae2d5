//! Compatibility: what two programs must agree on, and what has changed between two versions of it.

mod contract;
pub mod diff;

pub(crate) use contract::check_format;
pub use contract::{CONTRACT_FORMAT, Contract, Exchange, MethodContract, ServiceContract};
