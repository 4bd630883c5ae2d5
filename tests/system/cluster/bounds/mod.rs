//! Nodes of 256 MiB with default options outlive whatever is in flight, and a failing disk costs one node.

mod backlogs;
mod bursts;
mod callers;
mod careless;
mod disks;
mod full_disks;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod heaps;
mod late_readers;
mod model;
mod services;
mod workloads;
