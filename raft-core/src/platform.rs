//! What a node takes from its machine: the disk, the network, the calendar and random ids. With the feature `bugs`, a
//! simulator can replace them for its thread, and so run nodes that are opened as real ones are.

#[cfg(feature = "bugs")]
use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use traitwire::{RpcClient, RpcClientBuilder, Transport};

use crate::services::raft::NodeId;
use crate::storage::{Disk, RealDisk};

/// Simulated machines.
pub trait Simulator {
    /// The disk that stands for a directory.
    fn disk(&self, directory: &Path) -> Arc<dyn Disk>;

    /// The link from a node to a URL.
    fn transport(&self, from: NodeId, url: &str) -> Arc<dyn Transport>;

    /// The date and time.
    fn now(&self) -> SystemTime;
}

#[cfg(feature = "bugs")]
thread_local! {
    static SIMULATOR: RefCell<Option<Arc<dyn Simulator>>> = const { RefCell::new(None) };
    static DATE: RefCell<Option<Box<dyn Fn() -> SystemTime>>> = const { RefCell::new(None) };
}

/// Puts a simulator in the place of this thread's machine, or removes it.
///
/// A simulated node cannot block, so it fails to open a damaged directory. The simulator then runs
/// `rsm::rejoin_from_peers`.
#[cfg(feature = "bugs")]
pub fn simulate(simulator: Option<Arc<dyn Simulator>>) {
    crate::services::raft::draw_ids_from_seed(simulator.is_some());
    SIMULATOR.set(simulator);
}

#[cfg(feature = "bugs")]
fn simulator() -> Option<Arc<dyn Simulator>> {
    SIMULATOR.with_borrow(Clone::clone)
}

#[cfg(not(feature = "bugs"))]
const fn simulator() -> Option<Arc<dyn Simulator>> {
    None
}

pub fn is_simulated() -> bool {
    simulator().is_some()
}

/// Opens a directory, and creates it if it does not exist.
pub fn disk(directory: &Path) -> io::Result<Arc<dyn Disk>> {
    match simulator() {
        Some(simulator) => Ok(simulator.disk(directory)),
        None => Ok(Arc::new(RealDisk::new(directory)?)),
    }
}

/// Opens or creates the directory of a running node. The disk becomes read-only once its lock is released, because a
/// thread may outlive its node.
pub fn node_disk(directory: &Path) -> io::Result<Arc<dyn Disk>> {
    if is_simulated() { disk(directory) } else { Ok(Arc::new(RealDisk::new(directory)?.fenced())) }
}

/// Opens a directory for reading, if it exists.
pub fn view(directory: &Path) -> Option<Arc<dyn Disk>> {
    match simulator() {
        Some(simulator) => Some(simulator.disk(directory)),
        None if directory.is_dir() => Some(Arc::new(RealDisk::view(directory))),
        None => None,
    }
}

/// Begins a client by which the node `from` calls a URL.
pub(crate) fn client(from: NodeId, url: &str) -> RpcClientBuilder {
    match simulator() {
        Some(simulator) => RpcClient::with_transport(simulator.transport(from, url)),
        None => RpcClient::builder(url),
    }
}

/// The system time, as for backups. Entries get theirs from [`date`], which a test can replace by itself.
pub fn now() -> SystemTime {
    match simulator() {
        Some(simulator) => simulator.now(),
        None => SystemTime::now(),
    }
}

/// Replaces the system time that the leaders of this thread write into their entries.
#[cfg(feature = "bugs")]
pub fn simulate_date(date: impl Fn() -> SystemTime + 'static) {
    DATE.set(Some(Box::new(date)));
}

/// The system time that a leader writes into entries. A test can replace it for its thread with `simulate_date`.
pub fn date() -> SystemTime {
    #[cfg(feature = "bugs")]
    if let Some(date) = DATE.with_borrow(|date| date.as_ref().map(|date| date())) {
        return date;
    }
    SystemTime::now()
}
