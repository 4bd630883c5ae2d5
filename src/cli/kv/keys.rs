//! `traitwire kv delete`, `watch` and `txn`.

use std::{fmt, io};

use serde_json::json;
use traitwire::stream::StreamExt;
use traitwire::{KVError, RpcError};
use traitwire_kv::call::CallError;
use traitwire_kv::index::SERVICES;
use traitwire_kv::services::kv::{Fence, KeyRange, Txn};
use traitwire_kv::services::watch::{Changes, KvWatch as _};
use traitwire_schema::{Catalogue, SchemaViolation, check};

use super::{Options, failure, lock_and_token, read_file, read_text};
use crate::cli::arguments::key;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

/// Which keys are meant.
#[derive(clap::Args)]
pub(super) struct Keys {
    /// The prefix of the keys. The default is all keys.
    #[arg(default_value = "")]
    prefix: String,
}

impl Keys {
    pub(super) fn range(&self) -> KeyRange {
        KeyRange::with_prefix(&self.prefix)
    }
}

/// Delete a key if it has the expected version.
///
/// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 3 the key does not exist; 4 the key has another version, or
/// not the revision.
#[derive(clap::Args)]
pub(in crate::cli) struct Delete {
    /// The key.
    #[arg(value_parser = key)]
    key: String,
    /// The current version of the key.
    #[arg(long, required_unless_present = "revision")]
    version: Option<u64>,
    /// The revision of its last put, in place of --version. That never fits a key that was deleted and created again.
    #[arg(long, conflicts_with = "version", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Change the key only while this lock is held with this token, such as backup=$TRAITWIRE_LOCK_TOKEN.
    #[arg(long, value_name = "LOCK=TOKEN", value_parser = lock_and_token)]
    fence: Option<Fence>,
    #[command(flatten)]
    options: Options,
}

/// Print changes of keys as they happen, until Ctrl-C.
///
/// Each line is a JSON object with the `revision` of the change, the `key`, its new `version`, and its new `value`,
/// which is null if the key was deleted. With --previous, it also has the value before, as `previous`, if there was
/// one. Its `kind` is `put` or `delete`. After a broken connection, the command continues where it was.
///
/// Exit codes: 1 the call failed; 2 wrong usage.
#[derive(clap::Args)]
pub(in crate::cli) struct Watch {
    #[command(flatten)]
    keys: Keys,
    /// Begin with the current keys.
    #[arg(long, conflicts_with = "after")]
    initial: bool,
    /// Begin after this revision.
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
    /// Also print the value that each key had before.
    #[arg(long)]
    previous: bool,
    #[command(flatten)]
    options: Options,
}

/// Change several keys together, or none of them.
///
/// FILE contains a transaction as JSON, such as
/// `{"if":[{"key":"a","version":1}],"then":[{"put":{"key":"a","value":"x"}},{"delete":{"key":"b"}}],"else":[]}`. The
/// output is the reply of the server as JSON.
///
/// Exit codes: 0 the conditions were met; 1 the call failed; 2 wrong usage; 4 a condition was not met.
#[derive(clap::Args)]
pub(in crate::cli) struct Transaction {
    /// The file, or `-` for standard input.
    file: std::path::PathBuf,
    /// Fail unless this lock is held with this token, such as backup=$TRAITWIRE_LOCK_TOKEN.
    #[arg(long, value_name = "LOCK=TOKEN", value_parser = lock_and_token)]
    fence: Option<Fence>,
    #[command(flatten)]
    options: Options,
}

/// What is wrong with the arguments of `txn`.
fn violations(value: &serde_json::Value) -> Vec<SchemaViolation> {
    let catalogue = Catalogue::new(SERVICES).expect("the tests have read these services");
    let (_, txn) = catalogue.method("txn").expect("the store has transactions");
    let document = catalogue.message_document(&catalogue.messages(txn).arguments);
    check(&document, value).unwrap_or_default()
}

pub(super) fn failed(error: RpcError) -> Failure {
    failure(CallError::Rpc(error))
}

/// The failure of a change that depends on the revision of its key.
pub(super) fn changed_since(revision: u64) -> Failure {
    Failure::with_code(4, format!("the key does not have revision {revision}")).with("code", "revision")
}

impl Delete {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let Self { key, version, revision, fence, options } = self;
        let kv = options.kv();
        let revision = if let Some(revision) = revision {
            let kv = fence.map_or(kv.clone(), |fence| kv.with_fence(fence));
            kv.delete_if_revision(&key, revision).await.map_err(failed)?.ok_or_else(|| changed_since(revision))?
        } else {
            let reply = kv.stub().delete(&key, version.unwrap_or(0), fence).await.map_err(failed)?;
            match reply.err {
                None => reply.revision,
                Some(KVError::Version) => return Err(failure(CallError::OtherVersion { version: reply.version })),
                Some(error) => return Err(failure(CallError::Kv(error))),
            }
        };
        if options.json {
            print_line(json!({ "revision": revision }))?;
        } else {
            note(format_args!("deleted at revision {revision}"));
        }
        Ok(0)
    }
}

impl Watch {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let Self { keys, initial, after, previous, options } = self;
        let watcher = options.kv().watcher();
        let mut changes = watcher.watch(vec![keys.range()], after, initial, previous).await.map_err(failed)?;
        while let Some(report) = changes.next().await {
            let Changes { changes, .. } = report.map_err(failed)?;
            changes.iter().try_for_each(|change| print_line(json!(change)))?;
        }
        Ok(0)
    }
}

impl Transaction {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let text = match self.file.to_str() {
            Some("-") => read_text("standard input", io::stdin().lock())?,
            _ => read_file(&self.file)?,
        };
        let invalid = |why: &dyn fmt::Display| Failure::usage(format!("this is not a transaction: {why}"));
        let json = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
        // This comes first, because it names the place.
        if let Some(violation) = violations(&json).first() {
            return Err(invalid(violation));
        }
        let mut txn: Txn = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
        if txn.fence.is_some() && self.fence.is_some() {
            return Err(Failure::usage("the transaction has a `fence` already: remove it, or leave out --fence"));
        }
        txn.fence = txn.fence.or(self.fence);
        let reply = self.options.kv().stub().txn(txn).await.map_err(failed)?;
        print_line(json!(reply))?;
        Ok(if reply.succeeded { 0 } else { 4 })
    }
}
