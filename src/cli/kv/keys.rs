//! `traitwire kv watch` and `txn`.

use std::{fmt, io};

use serde_json::json;
use traitwire::stream::StreamExt;
use traitwire::{Executed, RpcError};
use traitwire_kv::call::CallError;
use traitwire_kv::index::SERVICES;
use traitwire_kv::services::kv::{Fence, KeyRange, Txn};
use traitwire_kv::services::watch::{Changes, KvWatch as _};
use traitwire_schema::{Catalogue, SchemaViolation, check, text};

use super::json::without_zero_fractions;
use super::{CONFLICT, Options, failure, lock_and_token, read_bounded, read_file};
use crate::cli::failure::Failure;
use crate::cli::output::print_line;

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
/// Exit codes: 0 the conditions were met; 1 the call failed; 2 wrong usage; 4 a condition was not met; 5 the
/// transaction may or may not have been applied.
#[derive(clap::Args)]
pub(in crate::cli) struct Transaction {
    /// The file with the transaction, `-` for standard input, or the JSON itself.
    file: std::path::PathBuf,
    /// Fail unless this lock is held with this token, such as backup=$TRAITWIRE_LOCK_TOKEN.
    #[arg(long, value_name = "LOCK=TOKEN", value_parser = lock_and_token)]
    fence: Option<Fence>,
    #[command(flatten)]
    options: Options,
}

/// The places where `value` violates the JSON Schema of the arguments of `txn`. Empty if there are none.
fn violations(value: &serde_json::Value) -> Vec<SchemaViolation> {
    let catalogue = Catalogue::new(SERVICES).expect("the tests have read these services");
    let (_, txn) = catalogue.method("txn").expect("the store has transactions");
    let document = catalogue.message_document(&catalogue.messages(txn).arguments);
    // The check itself fails only if the schema is too complex for it. Then serde alone judges the value.
    check(&document, value).unwrap_or_default()
}

/// The failure of a call, with the exit codes of `kv`.
pub(super) fn failed(error: RpcError) -> Failure {
    failure(CallError::Rpc(error))
}

/// The failure of a call that was to change something. If the change may have been applied, the failure says so.
pub(super) fn write_failed(error: RpcError) -> Failure {
    if error.executed() == Executed::Unknown { Failure::write(&error) } else { failed(error) }
}

/// The error message for the first condition such as `{"key":"a","version":null}`, or `None` if there is none.
///
/// jq writes null for a missing field. If a condition has no other guard (version, revision, fence or `absent`), it
/// would silently ask only that the key exists.
fn null_guard(txn: &serde_json::Value) -> Option<String> {
    const GUARDS: [&str; 3] = ["version", "revision", "fence"];
    for (place, condition) in txn["if"].as_array()?.iter().enumerate() {
        let is_guarded = GUARDS.iter().any(|guard| !condition[guard].is_null()) || condition["absent"] == true;
        if is_guarded {
            continue;
        }
        // Indexing gives null for a missing field too, whereas `get` finds only a null that was written.
        if let Some(guard) = GUARDS.iter().find(|guard| condition.get(guard).is_some()) {
            return Some(format!(
                "`if[{place}].{guard}` is null: give it a value, or leave it out if the key must only exist"
            ));
        }
    }
    None
}

/// The failure of a change that depends on the revision of its key.
pub(super) fn changed_since(revision: u64) -> Failure {
    Failure::with_code(CONFLICT, format!("the key does not have revision {revision}")).with("code", "revision")
}

impl Watch {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        // This normally runs until the process is interrupted: the watch resumes by itself after a broken connection.
        let Self { keys, initial, after, previous, options } = self;
        let watcher = options.kv().watcher();
        let mut changes = watcher.watch(vec![keys.range()], after, initial, previous).await.map_err(failed)?;
        while let Some(report) = changes.next().await {
            let Changes { changes, .. } = report.map_err(failed)?;
            for change in changes.iter() {
                print_line(json!(change))?;
            }
        }
        Ok(0)
    }
}

impl Transaction {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        // The argument is `-`, the JSON itself, or the name of a file.
        let bytes = match self.file.to_str() {
            Some("-") => read_bounded("standard input", io::stdin().lock())?,
            Some(json) if json.trim_start().starts_with('{') && !self.file.exists() => json.into(),
            _ => read_file(&self.file)?,
        };
        let invalid = |why: &dyn fmt::Display| Failure::usage(format!("this is not a transaction: {why}"));
        let text = text::decode(&bytes).map_err(|error| invalid(&error))?;
        let json = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
        // The schema is checked before serde parses the text, because its errors name the field.
        if let Some(violation) = violations(&json).first() {
            return Err(invalid(violation));
        }
        // A guard such as `"version":null` fits the schema, but would silently guard nothing.
        if let Some(message) = null_guard(&json) {
            return Err(invalid(&message));
        }
        // The schema accepts `3.0` as an integer, and serde does not, so it is rewritten to `3`.
        let mut txn: Txn = serde_json::from_str(&without_zero_fractions(&text)).map_err(|error| invalid(&error))?;
        if txn.fence.is_some() && self.fence.is_some() {
            return Err(Failure::usage("the transaction has a `fence` already: remove it, or leave out --fence"));
        }
        txn.fence = txn.fence.or(self.fence);
        let reply = self.options.kv().stub().txn(txn).await.map_err(write_failed)?;
        print_line(json!(reply))?;
        Ok(if reply.succeeded { 0 } else { CONFLICT })
    }
}
