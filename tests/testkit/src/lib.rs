//! What the tests and the benches share.
//!
//! - [`process`]: processes whose output is kept, and which never outlive the test that started them.
//! - [`usage`]: how much CPU time and memory processes use.
//! - [`disk`]: a disk in memory with the faults of a real one.
//! - [`load`]: workers that call in a closed loop, and their latencies in a [`histogram`].
//! - [`wait`]: waits with a bound, which say what they waited for.
//!
//! `traitwire cluster`, `demo` and `bench` start processes too. They are part of the product, which cannot depend on
//! this crate, so they have a harness of their own (`raft/src/cli/child.rs`). That one stops its servers when the
//! command exits, and turns errors into messages for a user. Here a process is killed, and errors fail a test.

mod built;
pub mod disk;
pub mod output;
pub mod process;
mod signals;
pub mod usage;
pub mod wait;

// `traitwire bench` runs the same loop. These two files need nothing but the standard library and tokio, so that both
// the command and this crate can compile them.
#[path = "../../../src/cli/bench/histogram.rs"]
pub mod histogram;
#[path = "../../../src/cli/bench/closed_loop.rs"]
pub mod load;
