//! `traitwire kv list`. The store lists keys in pages, each as it is at its own revision, and this command makes one
//! revision of them.

use std::collections::BTreeMap;

use serde_json::json;
use traitwire::RpcResult;
use traitwire::log::Excerpt;
use traitwire::stream::StreamExt;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{KeyEntry, KeyRange, RANGE_KEYS_MAX, Range};
use traitwire_kv::services::watch::{Change, KvWatch as _};

use super::Options;
use super::keys::{Keys, failed};
use crate::cli::failure::Failure;
use crate::cli::output::{cell, note, print_line};

/// A longer list is printed while it is read.
const HELD_BYTES_MAX: usize = 64 << 20;

/// List keys in order.
///
/// Each line has a key, its version and its value, separated by tabs and written as JSON where they have special
/// characters. With --json, each line is an object.
///
/// The list shows the keys at one revision, so it has all of a transaction or nothing. Beyond 64 MiB it may mix
/// revisions, and then says so on standard error.
///
/// Exit codes: 0 done; 1 the call failed; 2 wrong usage.
#[derive(clap::Args)]
pub(in crate::cli) struct List {
    #[command(flatten)]
    keys: Keys,
    /// Leave out the values.
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys, or `{"count"}` with --json.
    #[arg(long)]
    count: bool,
    /// Stop after this many keys.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    options: Options,
}

/// What the pages of a list have shown.
struct Listed {
    /// The entries that are not printed yet.
    held: Vec<KeyEntry>,
    /// The number of all entries.
    count: u64,
    /// Whether the entries were too large to hold, so that they are already printed.
    is_too_large: bool,
    first_revision: u64,
    last_revision: u64,
}

impl List {
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let kv = self.options.kv();
        let Listed { mut held, mut count, is_too_large, first_revision, last_revision } = self.read_pages(&kv).await?;
        // The store has changed between the pages, so the keys are read again at one revision if that is possible.
        if first_revision != last_revision {
            let reread = if is_too_large { Ok(None) } else { at_one_revision(&kv, self.keys.range(), &self).await };
            let what = if self.count { "count" } else { "list" };
            let mixes = format!("this {what} may mix the revisions {first_revision} to {last_revision}");
            match reread {
                Ok(Some(keys)) if self.count => count = keys.len() as u64,
                // The new keys replace the held entries, which only supply their leases.
                Ok(Some(keys)) => held = self.entries(&kv, keys, &held).await.map_err(failed)?,
                Ok(None) => note(format_args!("{mixes}: it is too large to hold; `kv export` always has one revision")),
                Err(error) => note(format_args!("{mixes}: {}", Excerpt(&error.to_string()))),
            }
        }
        if self.count {
            if self.options.json {
                print_line(json!({ "count": count }))?;
            } else {
                print_line(count)?;
            }
            return Ok(0);
        }
        self.print(&held)?;
        Ok(0)
    }

    /// Reads the keys page by page. Beyond [`HELD_BYTES_MAX`], it prints them instead of holding them.
    async fn read_pages(&self, kv: &ClusterKvClient) -> Result<Listed, Failure> {
        let mut range = Range { keys_only: self.keys_only || self.count, ..Range::new(self.keys.range()) };
        let limit = self.limit.unwrap_or(u64::MAX);
        let mut held = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        let mut first_revision = None;
        loop {
            range.limit = (limit - count).min(RANGE_KEYS_MAX.into()) as u32;
            let page = kv.stub().range(range.clone()).await.map_err(failed)?;
            let first_revision = *first_revision.get_or_insert(page.revision);
            range.after = page.entries.last().map(|last| last.key.clone());
            bytes += page.entries.iter().map(|entry| size(&entry.key, entry.value.as_deref())).sum::<usize>();
            count += page.entries.len() as u64;
            if !self.count {
                held.extend(page.entries);
            }
            let is_too_large = bytes > HELD_BYTES_MAX;
            if is_too_large {
                self.print(&std::mem::take(&mut held))?;
            }
            if !page.more || range.after.is_none() || count >= limit {
                return Ok(Listed { held, count, is_too_large, first_revision, last_revision: page.revision });
            }
        }
    }

    /// Turns `keys` from a watch into entries. A watch reports no leases, so each key takes its lease from `listed`,
    /// the pages that were read before. A key that has changed since is read once more if the output is JSON.
    async fn entries(
        &self,
        kv: &ClusterKvClient,
        keys: BTreeMap<String, Change>,
        listed: &[KeyEntry],
    ) -> RpcResult<Vec<KeyEntry>> {
        let listed: BTreeMap<_, _> = listed.iter().map(|entry| ((&entry.key, entry.revision), entry.lease)).collect();
        let mut entries = Vec::new();
        for Change { key, value, version, revision, .. } in keys.into_values() {
            let lease = match listed.get(&(&key, revision)).copied() {
                Some(lease) => lease,
                // Only JSON shows the lease, so only then is it worth another call.
                None if self.options.json => kv.entry(&key).await?.and_then(|entry| entry.lease),
                None => None,
            };
            entries.push(KeyEntry { key, value, version, revision, lease });
        }
        Ok(entries)
    }

    fn print(&self, entries: &[KeyEntry]) -> Result<(), Failure> {
        for entry in entries {
            if self.options.json {
                print_line(json!(entry))?;
            } else if let Some(value) = &entry.value {
                print_line(format_args!("{}\t{}\t{}", cell(&entry.key), entry.version, cell(value)))?;
            } else {
                print_line(format_args!("{}\t{}", cell(&entry.key), entry.version))?;
            }
        }
        Ok(())
    }
}

/// Reads the keys of a range at a single revision, from the first reports of a watch. It obeys `--keys-only` and
/// `--limit` of `list`. `None` if the keys are too large to hold, or if the watch closes before the last one.
async fn at_one_revision(
    kv: &ClusterKvClient,
    keys: KeyRange,
    list: &List,
) -> RpcResult<Option<BTreeMap<String, Change>>> {
    // The watch has no `after`, begins with the current keys (`true`), and omits previous values (`false`).
    let mut reports = kv.watcher().watch(vec![keys], None, true, false).await?;
    let mut keys = BTreeMap::new();
    let mut bytes = 0;
    while let Some(report) = reports.next().await {
        let report = report?;
        if bytes > HELD_BYTES_MAX {
            break;
        }
        // After a broken connection, the watch begins again with the first keys.
        if report.restart {
            keys.clear();
            bytes = 0;
        }
        for mut change in report.changes {
            if list.keys_only || list.count {
                change.value = None;
            }
            bytes += size(&change.key, change.value.as_deref());
            keys.insert(change.key.clone(), change);
            // The keys come in any order, so the limit is kept by dropping the greatest one so far.
            if list.limit.is_some_and(|limit| keys.len() as u64 > limit)
                && let Some((key, last)) = keys.pop_last()
            {
                bytes -= size(&key, last.value.as_deref());
            }
        }
        // Only the last report of the current keys has a revision.
        if report.revision.is_some() {
            return Ok(Some(keys));
        }
    }
    Ok(None)
}

/// About how much memory an entry takes.
fn size(key: &str, value: Option<&str>) -> usize {
    size_of::<KeyEntry>() + key.len() + value.map_or(0, str::len)
}
