//! Clusters of processes as an operator runs them: members, identity, backups, certificates and slow links.

mod archive;
mod backup;
mod balancers;
mod blocked_worker;
mod bounds;
mod degraded;
mod engine;
mod identity;
#[path = "../../common/jobs.rs"]
pub(crate) mod jobs;
mod keys;
mod links;
mod member;
mod refusals;
pub(crate) mod secure;
mod shop;
mod slow_connections;
mod slow_disk;
mod stalls;
mod synced;
mod tables;
mod threads;
mod waits;
