//! The same clients work with a server in memory, with a cluster, and with etcd.
//!
//! `TRAITWIRE_ETCD=$(.ci/etcd)` installs etcd and names the programs to test with, separated by colons. The tests
//! with etcd run with `--ignored`.

mod binary;
mod conformance;
mod differential;
mod etcd;
mod faults;
mod releases;
mod secured;
