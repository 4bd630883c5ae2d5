//! `traitwire kv export`.

use std::collections::HashSet;
use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use traitwire::log::Excerpt;
use traitwire::stream::StreamExt;
use traitwire::{Code, RpcError, RpcResult};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{KeyRange, RANGE_KEYS_MAX, Range};
use traitwire_kv::services::watch::{Change, KvWatch as _};

use super::Options;
use super::keys::{Keys, failed};
use crate::cli::failure::Failure;
use crate::cli::output::{escaped, note, print_text};

/// What helps if an export ends early.
const ADVICE: &str = "the export is incomplete. Run it again into a file, export smaller prefixes, or take a backup";

/// Print keys and values for `kv import`.
///
/// Each line is a JSON object `{"key","value"}`. All keys are as they were at one revision, in no particular order.
/// Keys with a lease are left out, since they would stay forever after an import. The summary goes to standard error,
/// and is an object `{"keys","leased","revision"}` with --json.
///
/// The export fails if its output is not read for 30 s, or if 16 MiB of changes are written before it ends.
///
/// Exit codes: 0 done; 1 the call failed, and the output is incomplete; 2 wrong usage.
#[derive(clap::Args)]
pub(in crate::cli) struct Export {
    #[command(flatten)]
    keys: Keys,
    #[command(flatten)]
    options: Options,
}

/// The keys that had a lease when they were listed. A watch, which has one revision for all keys, reports no leases.
struct Leased {
    keys: HashSet<String>,
    /// Keys that were written after this revision are not among them.
    known_until: u64,
}

impl Export {
    /// Prints each key without a lease as a line of JSON, and then a summary on standard error.
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let kv = self.options.kv();
        let range = self.keys.range();
        let leased_keys = Leased::list(&kv, &range).await.map_err(failed)?;
        // A watch with `initial` (the `true`) begins with all keys at one revision, whereas each page of a list has its
        // own. The `None` is `after`, and the `false` leaves out the previous values.
        let mut reports = kv.watcher().watch(vec![range], None, true, false).await.map_err(failed)?;
        let progress = progress();
        let mut keys = 0_u64;
        let mut leased = 0_u64;
        let incomplete =
            || Failure::new(format!("the connection broke, or the output was not read for too long: {ADVICE}"));
        let revision = loop {
            // The stream must neither end nor fail before all current keys are reported.
            let report = reports.next().await.ok_or_else(incomplete)?.map_err(interrupted)?;
            // After a broken connection the watch begins again, but what is printed cannot be taken back.
            if report.restart && keys + leased > 0 {
                return Err(incomplete());
            }
            let mut lines = String::new();
            for change in report.changes.iter() {
                if leased_keys.has(&kv, change).await.map_err(failed)? {
                    leased += 1;
                    continue;
                }
                let Some(value) = &change.value else {
                    return Err(Failure::new(format!("the value of `{}` is not UTF-8 text", Excerpt(&change.key))));
                };
                lines += &format!("{{\"key\":{},\"value\":{}}}\n", json!(change.key), json!(value));
                keys += 1;
            }
            print_text(escaped(&lines))?;
            progress.set_position(keys);
            // Only the last report of the current keys has a revision.
            if let Some(revision) = report.revision {
                break revision;
            }
        };
        progress.finish_and_clear();
        if self.options.json {
            note(json!({ "keys": keys, "leased": leased, "revision": revision }));
        } else {
            note(format_args!("exported {keys} keys at revision {revision}, and left out {leased} with a lease"));
        }
        Ok(0)
    }
}

impl Leased {
    /// Finds the keys of a range that have a lease. It also records the store's revision from before the search as
    /// `known_until`, because the result may be wrong for keys that are written later.
    async fn list(kv: &ClusterKvClient, keys: &KeyRange) -> RpcResult<Self> {
        // With values, because etcd 3.7 leaves out the leases otherwise.
        let mut range = Range { limit: 1, ..Range::new(keys.clone()) };
        // The first read asks for a single key, because only its revision matters.
        let mut leased = Self { keys: HashSet::new(), known_until: kv.stub().range(range.clone()).await?.revision };
        // If no lease has a key, the keys need not be read. Not every caller may list the leases, though.
        let leases = kv.stub().list_leases().await;
        if leases.is_ok_and(|leases| leases.iter().all(|lease| lease.keys == 0)) {
            return Ok(leased);
        }
        range.limit = RANGE_KEYS_MAX;
        loop {
            let page = kv.stub().range(range.clone()).await?;
            range.after = page.entries.last().map(|last| last.key.clone());
            leased.keys.extend(page.entries.into_iter().filter(|entry| entry.lease.is_some()).map(|entry| entry.key));
            if !page.more || range.after.is_none() {
                return Ok(leased);
            }
        }
    }

    /// Whether a key has a lease. The store is asked about a key that was written after the list.
    async fn has(&self, kv: &ClusterKvClient, change: &Change) -> RpcResult<bool> {
        if change.revision <= self.known_until {
            return Ok(self.keys.contains(&change.key));
        }
        match kv.entry(&change.key).await? {
            Some(entry) => Ok(entry.lease.is_some()),
            // The key is gone by now, so the list is the best that is known.
            None => Ok(self.keys.contains(&change.key)),
        }
    }
}

/// The failure of the watch behind an export. The server's own advice is for watchers.
fn interrupted(error: RpcError) -> Failure {
    if error.code() != Code::OutOfRange {
        return failed(error);
    }
    failed(RpcError::new(Code::OutOfRange, format!("the keys have changed faster than they were read: {ADVICE}")))
}

/// A spinner on standard error that counts the exported keys. It is hidden if standard output is a terminal, where it
/// would mix with the printed keys.
fn progress() -> ProgressBar {
    if io::stdout().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{spinner} {human_pos} keys, {elapsed}").expect("the template is valid");
    ProgressBar::no_length().with_style(style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overtaken_export_gets_advice_that_it_can_follow() {
        let said = interrupted(RpcError::new(Code::OutOfRange, "begin again with `initial`")).to_string();
        assert!(said.contains("smaller prefixes") && !said.contains("initial"), "{said}");
    }
}
