//! What a server answers besides calls: API descriptions (documents), health checks and metrics.

#[cfg(feature = "documents")]
pub(super) mod documents;
#[cfg(not(feature = "documents"))]
#[path = "pages/no_documents.rs"]
pub(super) mod documents;
pub(super) mod health;
pub(super) mod load;
#[cfg(feature = "metrics")]
pub(super) mod metrics;
#[cfg(not(feature = "metrics"))]
#[path = "pages/no_metrics.rs"]
pub(super) mod metrics;
pub(super) mod unread;
