//! A seeded simulator of whole Raft clusters.
//!
//! It runs the production code of the algorithm and of the write-ahead log. Time, network, disks, clocks and clients
//! are simulated. One seed determines everything, so any run can be repeated.
//!
//! - [`plan`] describes a run and draws it from a seed. [`nemesis`] contains the faults, [`network`] the network
//!   profiles.
//! - [`cluster`] processes the events: of hosts and their cores, of clients, and of nodes that stop.
//! - `invariants` checks what must hold after every event. [`violation`] lists the rules.
//! - [`simulate`] simulates whole nodes of any replicated service, with the service's own code.
//! - [`run`] runs a seed, first with faults and then without. [`bank`] does so with bugs, which must be found.
//!   [`scenarios`] are runs written by hand.

pub mod bank;
mod change_plan;
mod client;
mod clock;
pub mod cluster;
pub mod counters;
pub mod host_bug;
mod invariants;
mod machine;
pub mod nemesis;
pub mod network;
mod node;
mod operator;
pub mod plan;
mod queue;
mod report;
pub mod run;
pub mod scenarios;
mod shadow;
pub mod stack;
mod trace;
pub mod violation;

/// The page of the guide, whose program must run as printed.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/simulate.md")]
mod guide {}

pub use stack::{Failure, Simulation, Summary, simulate};
