//! `traitwire kv delete`.

use serde_json::json;
use traitwire::KVError;
use traitwire_kv::call::CallError;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{Fence, KeyRange, Operation, OperationResult, Range, TXN_PARTS_MAX, Txn};

use super::keys::{changed_since, failed, write_failed};
use super::{Options, failure, lock_and_token};
use crate::cli::arguments::key;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

/// Delete a key if it has the expected version, or all keys with a prefix.
///
/// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 3 the key does not exist; 4 the key has another version, or
/// not the revision; 5 the delete may or may not have been applied.
#[derive(clap::Args)]
#[command(
    override_usage = "traitwire kv delete [OPTIONS] KEY <--version VERSION|--revision REVISION|--force>\n       \
    traitwire kv delete [OPTIONS] KEY --prefix"
)]
#[command(group = clap::ArgGroup::new("which").required(true))]
pub(in crate::cli) struct Delete {
    /// The key.
    #[arg(value_parser = key)]
    key: String,
    /// The current version of the key.
    #[arg(long, group = "which")]
    version: Option<u64>,
    /// The revision of the key's last put, in place of --version. Unlike a version, it never matches a key that was
    /// deleted and created again.
    #[arg(long, group = "which", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Delete the key regardless of its version.
    #[arg(long, group = "which")]
    force: bool,
    /// Delete all keys that begin with KEY, and count them. This takes a transaction for each 127 keys.
    #[arg(long, group = "which")]
    prefix: bool,
    /// Change the key only while this lock is held with this token, such as backup=$TRAITWIRE_LOCK_TOKEN.
    #[arg(long, value_name = "LOCK=TOKEN", value_parser = lock_and_token)]
    fence: Option<Fence>,
    #[command(flatten)]
    options: Options,
}

/// The result of a transaction that deletes keys.
struct Deleted {
    revision: u64,
    /// How many of the keys existed.
    keys: usize,
}

impl Delete {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let kv = self.options.kv();
        if self.prefix {
            let deleted = self.delete_all(&kv).await?;
            if self.options.json {
                print_line(json!({ "deleted": deleted }))?;
            } else {
                note(format_args!("deleted {deleted} keys"));
            }
        } else {
            let revision = self.delete_one(kv).await?;
            if self.options.json {
                print_line(json!({ "revision": revision }))?;
            } else {
                note(format_args!("deleted at revision {revision}"));
            }
        }
        Ok(0)
    }

    /// Deletes the key as `--force`, `--revision` or `--version` asks, and returns the revision of the delete. A key
    /// that is missing or has changed is a failure.
    async fn delete_one(&self, kv: ClusterKvClient) -> Result<u64, Failure> {
        let Self { key, fence, .. } = self;
        if self.force {
            let deleted = self.delete_keys(&kv, vec![key.clone()]).await?;
            if deleted.keys == 0 {
                return Err(failure(KVError::NoKey.into()));
            }
            return Ok(deleted.revision);
        }
        if let Some(revision) = self.revision {
            let kv = match fence {
                Some(fence) => kv.with_fence(fence.clone()),
                None => kv,
            };
            let deleted = kv.delete_if_revision(key, revision).await.map_err(write_failed)?;
            return deleted.ok_or_else(|| changed_since(revision));
        }
        // Only `--version` is left, and clap requires one of the flags, so the 0 is never used.
        let reply = kv.stub().delete(key, self.version.unwrap_or(0), fence.clone()).await.map_err(write_failed)?;
        match reply.err {
            None => Ok(reply.revision),
            Some(KVError::Version) => Err(failure(CallError::OtherVersion { version: reply.version })),
            Some(error) => Err(failure(CallError::Kv(error))),
        }
    }

    /// Deletes the keys with the prefix, one page in each transaction, and returns their number.
    async fn delete_all(&self, kv: &ClusterKvClient) -> Result<usize, Failure> {
        // A transaction has a limited number of parts, and one of them is reserved for the fence.
        let limit = TXN_PARTS_MAX as u32 - 1;
        let mut range = Range { limit, keys_only: true, ..Range::new(KeyRange::with_prefix(&self.key)) };
        let mut deleted = 0;
        loop {
            let page = kv.stub().range(range.clone()).await.map_err(failed)?;
            let keys: Vec<_> = page.entries.into_iter().map(|entry| entry.key).collect();
            let Some(last) = keys.last().cloned() else { return Ok(deleted) };
            deleted += self.delete_keys(kv, keys).await?.keys;
            range.after = Some(last);
        }
    }

    /// Deletes keys in one transaction, whatever their versions.
    async fn delete_keys(&self, kv: &ClusterKvClient, keys: Vec<String>) -> Result<Deleted, Failure> {
        // A transaction without conditions always runs its `then`.
        let then = keys.into_iter().map(|key| Operation::Delete { key }).collect();
        let txn = Txn { then, fence: self.fence.clone(), ..Txn::default() };
        let reply = kv.stub().txn(txn).await.map_err(write_failed)?;
        // The result has the version that the key had, which is 0 if it did not exist.
        let existed = |result: &&OperationResult| matches!(result, OperationResult::Delete { version: 1.. });
        Ok(Deleted { revision: reply.revision, keys: reply.results.iter().filter(existed).count() })
    }
}
