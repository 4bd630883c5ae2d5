//! What the driver, the handle and the services of a node all know: its profile, members, peers, problems and metrics.

pub(crate) mod batched_oneshot;
pub(crate) mod contacts;
pub(crate) mod loading;
pub(crate) mod log_readers;
pub(crate) mod membership;
pub(crate) mod metrics;
pub(crate) mod pipe;
pub(crate) mod problems;
pub(crate) mod profile;
