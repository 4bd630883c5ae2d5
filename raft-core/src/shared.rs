//! What the driver, the handle and the services of a node all know: its profile, members, peers, problems and metrics.

pub mod batched_oneshot;
pub mod contacts;
pub(crate) mod loading;
pub mod log_readers;
pub(crate) mod membership;
pub(crate) mod metrics;
pub mod problems;
pub(crate) mod profile;
