//! Nodes of 256 MiB with default options outlive whatever is in flight, and a failing disk costs one node.

mod backlogs;
mod bursts;
mod callers;
mod careless;
mod disks;
mod full_disks;
mod late_readers;
mod model;
mod services;
mod workloads;
