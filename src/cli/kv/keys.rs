//! `traitwire kv list`, `delete`, `watch` and `txn`.

use std::{fmt, io};

use serde_json::json;
use traitwire::stream::StreamExt;
use traitwire::{KVError, RpcError};
use traitwire_kv::call::CallError;
use traitwire_kv::index::SERVICES;
use traitwire_kv::services::kv::{Fence, KeyRange, RANGE_KEYS_MAX, Range, Txn};
use traitwire_kv::services::watch::{Changes, KvWatch as _};
use traitwire_schema::{Catalogue, SchemaViolation, check};

use super::{Options, failure, lock_and_token, read_file, read_text};
use crate::cli::arguments::key;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

/// Which keys are meant.
#[derive(clap::Args)]
struct Keys {
    /// The prefix of the keys. The default is all keys.
    #[arg(default_value = "")]
    prefix: String,
}

impl Keys {
    fn range(self) -> KeyRange {
        KeyRange::with_prefix(self.prefix)
    }
}

/// List keys in order.
///
/// Each line has a key, its version and its value, separated by tabs and written as JSON where they have special
/// characters. With --json, each line is an object.
///
/// Exit codes: 0 done; 1 the call failed; 2 wrong usage.
#[derive(clap::Args)]
pub(in crate::cli) struct List {
    #[command(flatten)]
    keys: Keys,
    /// Leave out the values.
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    options: Options,
}

/// Delete a key if it has the expected version.
///
/// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 3 the key does not exist; 4 the key has another version.
#[derive(clap::Args)]
pub(in crate::cli) struct Delete {
    /// The key.
    #[arg(value_parser = key)]
    key: String,
    /// The current version of the key.
    #[arg(long)]
    version: u64,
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

/// A text as it is, or as JSON if it would disturb the table.
fn cell(text: &str) -> String {
    let is_plain = !text.is_empty() && !text.contains(|it: char| it.is_control() || it == '"');
    if is_plain { text.to_owned() } else { json!(text).to_string() }
}

impl List {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let kv = self.options.kv();
        let keys_only = self.keys_only;
        let mut range = Range { limit: RANGE_KEYS_MAX, keys_only, ..Range::new(self.keys.range()) };
        loop {
            let page = kv.stub().range(range.clone()).await.map_err(failed)?;
            for entry in &page.entries {
                if self.options.json {
                    print_line(json!(entry))?;
                    continue;
                }
                let value = entry.value.as_deref().map(|value| format!("\t{}", cell(value)));
                let (key, version) = (cell(&entry.key), entry.version);
                print_line(format_args!("{key}\t{version}{}", value.unwrap_or_default()))?;
            }
            match page.entries.into_iter().last() {
                Some(last) if page.more => range.after = Some(last.key),
                _ => return Ok(0),
            }
        }
    }
}

impl Delete {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let Self { key, version, fence, options } = self;
        let reply = options.kv().stub().delete(&key, version, fence).await.map_err(failed)?;
        match reply.err {
            None if options.json => print_line(json!({ "revision": reply.revision }))?,
            None => note(format_args!("deleted at revision {}", reply.revision)),
            Some(KVError::Version) => return Err(failure(CallError::OtherVersion { version: reply.version })),
            Some(error) => return Err(failure(CallError::Kv(error))),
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
