//! The same clients work with a server in memory, with a cluster, and with etcd.
//!
//! `TRAITWIRE_ETCD=$(.ci/etcd)` installs etcd and names the programs to test with, separated by colons. Without it, the
//! tests with etcd say that there is none.

mod binary;
mod conformance;
mod differential;
mod etcd;
mod faults;
mod secured;
