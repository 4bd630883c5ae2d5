//! This project compared with its peers, and with itself: a table for each subcommand.
//!
//! - `harness`: what all benches share.
//! - `kv`: the key-value store, compared with etcd.
//! - `rpc`: calls, compared with other ways to make them.
//! - `streams`: replies that are streams, compared with those of others.
//! - `keys`, `failover`: the key-value store with more keys, and without its leader.
//! - `growth`: how the cost of an operation grows.
//! - `threads`: how the work of a node is spread over its threads.

mod failover;
mod growth;
mod harness;
mod keys;
mod kv;
mod rpc;
mod streams;
mod threads;

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
#[command(about = "Measures this project beside its peers", version)]
enum Bench {
    /// Puts and gets of three nodes as processes, compared with three members of etcd.
    Kv(kv::Arguments),
    /// Calls that return a message of about 100 bytes, compared with other ways to make them.
    Rpc(rpc::Arguments),
    /// Items that a client receives in streams, compared with other ways to stream.
    Streams(streams::Arguments),
    /// The costs of a store with many keys: memory, snapshots and restarts.
    Keys(keys::Arguments),
    /// How long a cluster is unavailable after its leader was killed.
    Failover(failover::Arguments),
    /// How the cost of an operation grows.
    Growth(growth::Arguments),
    /// The CPU time that a call takes in a node, and in its busiest thread.
    Threads(threads::Arguments),
    /// Serves for `threads`, which starts it.
    #[command(hide = true)]
    ServeHyper,
    /// Serves for `kv`, which starts it.
    #[command(hide = true)]
    ServeBare(kv::bare::Serve),
    /// Serves for `rpc`, which starts it.
    #[command(hide = true)]
    ServeRpc(rpc::Serve),
    /// Serves for `streams`, which starts it.
    #[command(hide = true)]
    ServeStreams(streams::Serve),
}

fn main() -> ExitCode {
    let done = match Bench::parse() {
        Bench::Kv(arguments) => kv::run(&arguments),
        Bench::Rpc(arguments) => rpc::run(&arguments),
        Bench::Keys(arguments) => keys::run(&arguments),
        Bench::Failover(arguments) => failover::run(&arguments),
        Bench::Growth(arguments) => growth::run(&arguments),
        Bench::Threads(arguments) => threads::run(&arguments),
        Bench::ServeHyper => threads::fixed::serve(),
        Bench::ServeBare(serve) => kv::bare::serve(&serve),
        Bench::ServeRpc(serve) => rpc::serve(&serve),
        Bench::Streams(arguments) => streams::run(&arguments),
        Bench::ServeStreams(serve) => streams::serve(&serve),
    };
    if let Err(error) = done {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
