//! The program `traitwire`: its commands, processes and pages.

mod call;
pub(crate) mod cli;
mod compat;
mod debug_wal;
mod descriptions;
mod page;
mod process;
mod schema;
mod state;
