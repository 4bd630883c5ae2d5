//! The interface of a versioned key-value service, which one server and a cluster share.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How often a key has been put. A key that does not exist has version 0. The first put makes it 1, and each further
/// put adds 1.
pub type Version = u64;

/// Why a get or a put failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema, thiserror::Error)]
pub enum KVError {
    /// The key does not exist, and the given version was not 0.
    #[error("the key does not exist")]
    NoKey,
    /// The key does not have the given version. Nothing was changed.
    #[error("the key has another version")]
    Version,
    /// The put may or may not have been applied. If it was, then once, and after the call began.
    #[error("the put may or may not have been applied")]
    Maybe,
}

/// A client of a versioned key-value service.
///
/// [`KVError`] has no variant for a missing answer, so a call continues until there is one. Drop the call to stop it; a
/// dropped put may still be applied.
///
/// Nor is there a variant for a call that the server rejects, because its arguments are invalid or its caller lacks the
/// permission. The clients of `traitwire-kv` report the first as [`KVError::NoKey`], and wait for the permission. Their
/// methods `try_get` and `try_put` return the actual error.
///
/// Versions make puts safe to combine with gets: a put only succeeds if nobody has changed the key in the meantime.
///
/// ```
/// use traitwire::{KVError, KvClient};
///
/// /// Adds 1 to a number in the store.
/// async fn increment(kv: &dyn KvClient, key: &str) -> Result<(), KVError> {
///     loop {
///         let (number, version) = match kv.get(key).await {
///             Ok((text, version)) => (text.parse().unwrap_or(0), version),
///             Err(KVError::NoKey) => (0_u64, 0),
///             Err(error) => return Err(error),
///         };
///         match kv.put(key, &(number + 1).to_string(), version).await {
///             // Somebody else was faster.
///             Err(KVError::Version) => {}
///             result => return result,
///         }
///     }
/// }
/// ```
#[async_trait]
pub trait KvClient: Send + Sync {
    /// Returns the value of `key` and its version, or [`KVError::NoKey`].
    async fn get(&self, key: &str) -> Result<(String, Version), KVError>;

    /// Writes `value` if `key` has this version; 0 means that the key must not exist.
    ///
    /// # Errors
    /// After [`KVError::Version`], nothing was written, so it is safe to read the key and try again. After
    /// [`KVError::Maybe`], that could make the same change twice: find out from the value whether the put was applied.
    async fn put(&self, key: &str, value: &str, version: Version) -> Result<(), KVError>;
}
