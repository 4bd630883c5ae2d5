//! Reads and writes of single keys by their revisions. A version begins again when a key is removed and created again,
//! and a revision never does.

use traitwire::RpcResult;

use super::client::ClusterKvClient;
use crate::services::kv::{Condition, KeyEntry, KeyRange, Operation, Range, Txn, check_key};

impl ClusterKvClient {
    /// Reads a key with its version, its revision and its lease. `None` if it does not exist.
    ///
    /// # Errors
    /// As the methods of [`stub`](Self::stub).
    pub async fn entry(&self, key: &str) -> RpcResult<Option<KeyEntry>> {
        check_key(key)?;
        Ok(self.stub().range(Range::new(KeyRange::only(key))).await?.entries.pop())
    }

    /// Writes a key if its last put has this revision; 0 creates a key that does not exist. Returns the new revision,
    /// or `None` if the key has changed. The lease and the fence of this client apply.
    ///
    /// # Errors
    /// As the methods of [`stub`](Self::stub).
    pub async fn put_if_revision(&self, key: &str, value: &str, revision: u64) -> RpcResult<Option<u64>> {
        let put = Operation::Put { key: key.to_owned(), value: value.to_owned(), lease: self.calls.lease };
        self.change_if_revision(put, revision).await
    }

    /// Removes a key if its last put has this revision. Returns the revision of the removal, or `None` if the key has
    /// changed. The fence of this client applies.
    ///
    /// # Errors
    /// As the methods of [`stub`](Self::stub).
    pub async fn delete_if_revision(&self, key: &str, revision: u64) -> RpcResult<Option<u64>> {
        self.change_if_revision(Operation::Delete { key: key.to_owned() }, revision).await
    }

    /// Runs `change` if the last put of its key has this revision. Returns the revision of the change, or else `None`.
    async fn change_if_revision(&self, change: Operation, revision: u64) -> RpcResult<Option<u64>> {
        let conditions = vec![Condition::revision(change.key(), revision)];
        let fence = self.calls.fence.clone();
        let reply = self.stub().txn(Txn { conditions, then: vec![change], fence, ..Txn::default() }).await?;
        Ok(reply.succeeded.then_some(reply.revision))
    }
}
