//! The parts of `tests/raft_test.rs`.

mod bad_input;
mod churn;
mod client;
mod cluster;
mod costs;
mod elections;
mod folders;
mod log_node;
mod partitions;
mod persistence;
mod replication;
mod snapshots;
mod witness;

/// The number of repetitions of a test: the value of the variable `name`, or `usual`.
fn count(name: &str, usual: usize) -> usize {
    match std::env::var(name) {
        Ok(count) => count.parse().unwrap_or_else(|_| panic!("{name}={count} is not a number")),
        Err(_) => usual,
    }
}
