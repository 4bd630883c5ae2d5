//! Compatibility: what two programs must agree on, what has changed between two versions of it, and what was agreed
//! last.

mod contract;
mod contract_lock;
pub mod diff;
mod field_numbers;

pub use contract::{CONTRACT_FORMAT, Contract, Exchange, MethodContract, ServiceContract};
pub use contract_lock::{AcceptedBreak, Allowance, BlessError, CONTRACT_LOCK_FORMAT, ContractLock};
pub use field_numbers::FieldNumbers;
pub(crate) use field_numbers::MessageNumbers;
