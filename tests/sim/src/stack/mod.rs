//! Whole nodes in virtual time: all production code except sockets, disks and clocks.
//!
//! The other half of this package simulates cores, which are values. This half runs the tasks around them: the driver,
//! the replicated state machine, the services of a node, the clients and the lock, with their JSON. The simulated
//! network loses, repeats, delays and cuts messages. Everything runs in one thread whose clock stands still while there
//! is something to do, and then jumps. So a seed determines the whole run, and seconds of a cluster take a moment.
//!
//! - `plan.rs` describes a run: a random one, or a named scenario ([`SCENARIOS`]).
//! - `wire.rs` is the network, `host.rs` a machine with a node on it, `world.rs` all machines and their faults.
//! - `program.rs` hides which service the machines run. `log.rs` keeps the trace of a run.
//! - `run.rs` runs a plan of the key-value store and its lock, and checks the results. `load.rs` contains their
//!   clients, and `history.rs` records the calls. `watchers.rs` contains clients that watch.
//! - [`timing`] measures how long callers wait while a cluster fails and recovers.
//! - `site.rs` opens nodes from their folders. [`degraded`] damages, fills, removes and restores those, and
//!   [`archived`] runs the archiver beside them.
//! - `simulate.rs` does the same for any replicated service. `witness.rs` records what its nodes and clients see,
//!   which `watched.rs` reports to it. `saved.rs` compares states, and `alike.rs` the replies of two programs.
//!   `archive.rs` keeps the log, to restore from it.
//!
//! Virtual time cannot pause a single process, since its timers continue. Pauses are left to the simulator of cores and
//! to the tests with real processes.

mod alike;
mod archive;
pub mod archived;
pub mod degraded;
mod effects;
mod history;
mod host;
mod keyed;
mod later;
mod load;
mod log;
mod matching;
mod outcome;
mod plan;
mod program;
mod run;
mod saved;
pub mod scripts;
mod simulate;
mod site;
mod tasks;
pub mod timing;
mod watched;
mod watchers;
mod wire;
mod witness;
mod workers;
mod world;

pub use outcome::{Failure, Summary};
pub use plan::{SCENARIOS, Scenario, StackPlan};
pub use run::{Outcome, Totals, run_plan, run_with_bug};
pub use simulate::{Simulation, simulate};
pub use world::{FaultKind, World};
