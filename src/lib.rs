//! A versioned key-value store with transactions, watches, leases and a distributed lock, replicated by Raft.
//!
//! ```
//! use std::time::Duration;
//!
//! use traitwire::{KVError, KvClient};
//! use traitwire_kv::kv_raft::client::ClusterKvClient;
//! use traitwire_kv::lock::LeasedLock;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! # let urls = [format!("http://{}", listener.local_addr()?)];
//! # let services = traitwire_kv::kv_single::server::services();
//! # tokio::spawn(traitwire::serve(listener, services, std::future::pending()));
//! // `urls` are those of the nodes, which `traitwire serve` or `traitwire cluster` has started.
//! let kv = ClusterKvClient::new(urls, 1);
//!
//! // A put names the version that it expects. Version 0 creates the key.
//! kv.put("colour", "blue", 0).await?;
//! assert_eq!(kv.get("colour").await?, ("blue".to_owned(), 1));
//! assert_eq!(kv.put("colour", "red", 0).await, Err(KVError::Version));
//!
//! // If the holder dies, the lock is free after 10 s. Writes through the guard fail once the lock is lost.
//! let lock = LeasedLock::new(kv, "backup", Duration::from_secs(10));
//! let guard = lock.acquire().await?;
//! guard.kv().put("last-backup", "today", 0).await?;
//! guard.release().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Where to look
//!
//! - The store: [`kv_raft::client::ClusterKvClient`], and [`services::kv`] for its contract.
//! - The distributed lock: [`lock::LeasedLock`]. [`lock::Lock`] needs only `get` and `put`, but a dead holder keeps it.
//! - One server without Raft, also in the same process: [`kv_single`].
//! - The same on etcd: [`etcd`].
//! - To replicate a state of your own: [`traitwire_raft::replicated`], as [`services::kv::Kv`] does for the store.
//! - A replicated log alone: the crate `traitwire-raft-core`, which also explains the algorithm.
//!
//! The command line, `traitwire`, is in the same package.

pub mod bugs;
pub mod call;
pub mod etcd;
pub mod kv_raft;
pub mod kv_single;
pub mod lock;
#[doc(hidden)]
pub mod rights;
mod rules;
pub mod services;
pub mod state;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod watch;

/// Every annotated service of this crate, found by the build script; the build proves that the attribute and the
/// script have read the same source.
pub mod index {
    include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
}

/// The programs in the README and in the guide, which must compile and run as printed.
#[cfg(doctest)]
mod guide {
    #[doc = include_str!("../README.md")]
    mod readme {}
    #[doc = include_str!("../docs/services.md")]
    mod services {}
    #[doc = include_str!("../docs/clients.md")]
    mod clients {}
    #[doc = include_str!("../docs/streams.md")]
    mod streams {}
    #[doc = include_str!("../docs/tables.md")]
    mod tables {}
    #[doc = include_str!("../docs/embed.md")]
    mod embed {}
    #[doc = include_str!("../docs/grpc.md")]
    mod grpc {}
    #[doc = include_str!("../docs/layers.md")]
    mod layers {}
    #[doc = include_str!("../docs/documents.md")]
    mod documents {}
    #[doc = include_str!("../docs/compatibility.md")]
    mod compatibility {}
    #[doc = include_str!("../docs/replicated.md")]
    mod replicated {}
    #[doc = include_str!("../docs/effects.md")]
    mod effects {}
    #[doc = include_str!("../docs/check.md")]
    mod check {}
    #[doc = include_str!("../docs/store.md")]
    mod store {}
    #[doc = include_str!("../docs/watches.md")]
    mod watches {}
    #[doc = include_str!("../docs/lock.md")]
    mod lock {}
    #[doc = include_str!("../docs/test-a-service.md")]
    mod test_a_service {}
    #[doc = include_str!("../docs/one-group.md")]
    mod one_group {}
    #[doc = include_str!("../docs/raft.md")]
    mod raft {}
}
