//! Whether the log of a node continues a history.
//!
//! Terms repeat once a cluster has gone back to an earlier copy of its disks. So a reader asks for its own last entries
//! again, and compares them. A backup beyond those is compared with the entries that lead to it, and files that are
//! gone by the nonce that was recorded of them. That needs nothing of the node.
//!
//! Invariant: no entry is written where a restore would apply it to files that it was not compared with.

use std::time::Duration;

use tokio::time::timeout;
use traitwire::{RpcClient, RpcError, RpcResult};

use super::backup_end::{BackupEnd, Fit, LogEnd, SEARCH_ENTRIES_MAX};
use super::backup_file::BackupFile;
use super::batches::{Batch, Batches};
use super::history::History;
use super::moment::joined;
use super::record::HighWater;
use super::seam::{Seam, TAIL_ENTRIES};
use crate::backup::records::write_record;
use crate::rsm::Nonce;
use crate::rsm::inspect::facts::Facts;
use crate::rules;
use crate::services::backup::{Backup as _, BackupStub, LogPosition, ReadLogArgs};
use crate::services::raft::{ClusterId, Entry, Index};

/// How far back a tail reaches for its witness.
const WITNESS_DISTANCE_MAX: u64 = 1_024;

/// How many of the last files are tried. The entries of a damaged one are fetched again.
const TAIL_FILES_MAX: usize = 8;

/// How long a node may take to say where it is.
const POSITION_TIME: Duration = Duration::from_secs(5);

/// The end of a history.
#[derive(Default)]
pub(super) struct Tail {
    /// The revision after which the log goes on. `None` if it may begin anywhere.
    last: Option<Index>,
    /// Those of the entries up to there.
    checksums: Vec<u32>,
    /// The last of them that has a log time. The blank entries of a node that keeps restarting are equal in any
    /// history.
    witness: Option<Index>,
    has_log: bool,
    /// The backups that those entries do not vouch for.
    later_backups: Vec<BackupEnd>,
    /// The last nonce of later files, which are damaged or gone.
    lost_nonce: Option<Nonce>,
    /// See [`History::end`].
    end: Index,
}

/// What a stream has to do with a history.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Link {
    /// The node has the same last entries.
    Compared,
    /// The history has no log, or has more than its log. Only a new backup vouches for the rest.
    Uncompared,
    /// The node has dropped the entries after this one too.
    Gap { after: Index },
}

/// The entries of a node after a history.
pub(super) struct Chain {
    pub(super) link: Link,
    /// The entry before the first one that comes.
    pub(super) after: Index,
    /// How far the node had come when it was asked.
    pub(super) applied: Index,
    /// The entries up to `after`, if they were compared.
    pub(super) seam: Seam,
    batches: Batches,
    /// The rest of the batch that ended the comparison.
    begun: Option<Batch>,
}

pub(super) enum Opened {
    Chain(Box<Chain>),
    /// A quorum has confirmed a log that lacks entries of the history.
    Fork,
    /// The log would continue the files, and the node has dropped what could show that it belongs to them.
    Incomparable,
}

pub(super) fn checksum(entry: &Entry) -> u32 {
    let mut record = Vec::new();
    write_record(entry, &mut record);
    crc32fast::hash(&record)
}

impl History {
    pub(super) fn tail(&self) -> Tail {
        let end = self.end();
        let lost_after = |last: Index| self.high_water.last_nonce.filter(|nonce| nonce.index > last);
        let mut files = self.log_files.clone();
        files.sort_unstable_by_key(|file| file.last);
        let runs = joined(self.log_files.iter().copied());
        for file in files.iter().rev().take(TAIL_FILES_MAX) {
            let run_first = runs.iter().find(|run| run.contains(file.last)).map_or(file.first, |run| run.first);
            // The files before it may be damaged.
            let Some((checksums, witness)) =
                [run_first, file.first].into_iter().find_map(|first| self.last_entries(first, file.last))
            else {
                continue;
            };
            let later = self.backups.iter().filter(|backup| backup.revision() > file.last);
            let mut later_backups = Vec::from_iter(later.map(BackupEnd::of));
            if witness.is_none() && later_backups.is_empty() {
                later_backups.extend(self.backups.last().map(BackupEnd::of));
            }
            let lost_nonce = lost_after(file.last);
            return Tail { last: Some(file.last), checksums, witness, has_log: true, later_backups, lost_nonce, end };
        }
        let last = self.backups.last().map(BackupFile::revision);
        let later_backups = Vec::from_iter(self.backups.last().map(BackupEnd::of));
        Tail { last, later_backups, lost_nonce: lost_after(last.unwrap_or(0)), end, ..Tail::default() }
    }

    /// Its high-water mark, raised to a revision that one of its files has.
    pub(super) fn high_water_at(&self, revision: Index) -> HighWater {
        if revision <= self.high_water.revision {
            return self.high_water;
        }
        let of_backup = self.backup_at(revision).and_then(|backup| BackupEnd::of(backup).last_nonce);
        let of_log = || {
            let file = self.log_files.iter().rfind(|file| file.contains(revision))?;
            self.end_of(file.first - 1, revision)?.last_nonce
        };
        self.high_water.max(HighWater { revision, last_nonce: of_backup.or_else(of_log) })
    }

    /// The checksums and the witness of a tail within these revisions. `None` unless all of it can be read.
    pub(super) fn last_entries(&self, first: Index, last: Index) -> Option<(Vec<u32>, Option<Index>)> {
        let after = last.saturating_sub(WITNESS_DISTANCE_MAX).max(first - 1);
        let mut checksums = Vec::new();
        let mut witness = None;
        for (index, entry) in self.entries_after(after).take((last - after) as usize) {
            checksums.push(checksum(&entry));
            if Facts::of(&entry).at_ms.is_some() {
                witness = Some(index);
            }
        }
        if checksums.len() as u64 != last - after {
            return None;
        }
        let count = witness.map_or(0, |witness| last - witness + 1).max(TAIL_ENTRIES);
        Some((checksums.split_off(checksums.len().saturating_sub(count as usize)), witness))
    }
}

impl BackupEnd {
    async fn compare(self, client: &RpcClient) -> RpcResult<Fit> {
        let log = end_in_log(client, self.compared_after(), self.revision).await?;
        if !rules::archive::compares_tail() {
            return Ok(Fit::Safe);
        }
        if !self.may_have_time_of_earlier_entry(log) {
            return Ok(self.fit(log));
        }
        let longer_log = end_in_log(client, self.revision.saturating_sub(SEARCH_ENTRIES_MAX), self.revision).await?;
        Ok(self.fit(longer_log))
    }
}

async fn compare_nonce(client: &RpcClient, nonce: Nonce) -> RpcResult<Fit> {
    let log = end_in_log(client, nonce.index - 1, nonce.index).await?;
    if log.is_empty() {
        return Err(dropped());
    }
    Ok(if log.last_nonce == Some(nonce) { Fit::Safe } else { Fit::Differs })
}

/// The entries from `after` up to `last`, as far as the node has them.
async fn end_in_log(client: &RpcClient, after: Index, last: Index) -> RpcResult<LogEnd> {
    let (mut batches, first) = Batches::open(client, ReadLogArgs { after, follow: false }).await?;
    let mut received = first.after;
    let mut log = LogEnd::default();
    while received < last {
        let batch = batches.next().await?.filter(|batch| batch.after == received).ok_or_else(dropped)?;
        for (index, entry) in batch.entries()?.iter().take_while(|(index, _)| *index <= last) {
            log.push(*index, entry);
        }
        received = batch.last;
    }
    Ok(log)
}

fn dropped() -> RpcError {
    RpcError::unavailable("the node has dropped entries meanwhile")
}

impl Tail {
    /// The link to a stream whose first entry follows `after`, provided that the entries of both are equal.
    fn link(&self, after: Index) -> Link {
        match self.last {
            Some(last) if after > last && self.has_log => Link::Gap { after: last },
            Some(last) if after < last && last == self.end => Link::Compared,
            Some(_) | None => Link::Uncompared,
        }
    }

    /// Whether the tail has this entry, or none with its index.
    fn agrees_with(&self, index: Index, entry: &Entry) -> bool {
        let from_end = self.last.and_then(|last| last.checked_sub(index));
        let own = from_end.and_then(|from_end| self.checksums.iter().nth_back(usize::try_from(from_end).ok()?));
        !rules::archive::compares_tail() || own.is_none_or(|own| *own == checksum(entry))
    }

    /// Opens the log of a node of this cluster, which has applied at least the entries up to `applied`.
    ///
    /// # Errors
    /// If the node fails or is behind the history. Also if it has another log, but no quorum.
    pub(super) async fn open(&self, client: &RpcClient, cluster_id: ClusterId, applied: Index) -> RpcResult<Opened> {
        // An empty history begins with one old entry, so that it has a tail at once.
        let last = self.last.unwrap_or(applied.saturating_sub(1));
        let args = ReadLogArgs { after: last - self.checksums.len() as u64, follow: true };
        let (mut batches, first) = Batches::open(client, args).await?;
        if first.cluster_id != Some(cluster_id) {
            return Err(RpcError::unavailable("the node is of another cluster"));
        }
        if first.applied < self.end {
            let read_index = confirmed_index(client, cluster_id).await?;
            let behind = || RpcError::unavailable("the node is behind the archive");
            return if read_index < self.end { Ok(Opened::Fork) } else { Err(behind()) };
        }
        let mut compared = first.after;
        let mut begun = None;
        let mut seam = Seam::default();
        while compared < last {
            let batch = batches.next().await?.filter(|batch| batch.after == compared);
            let mut batch = batch.ok_or_else(dropped)?;
            for (index, entry) in batch.entries()?.iter().take_while(|(index, _)| *index <= last) {
                if !self.agrees_with(*index, entry) {
                    return confirmed_index(client, cluster_id).await.map(|_| Opened::Fork);
                }
                seam.push(entry);
            }
            compared = batch.last.min(last);
            batch.drop_up_to(compared);
            begun = Some(batch);
        }
        let would_join = self.has_log && first.after <= last;
        let lacks_witness = would_join && first.after >= self.witness.unwrap_or(last);
        let mut fit = if lacks_witness { Fit::Unknown } else { Fit::Safe };
        for backup in self.later_backups.iter().filter(|backup| would_join || backup.revision >= compared) {
            fit = fit.max(backup.compare(client).await?);
        }
        // A node that has dropped that entry leaves a gap there, which shows the loss.
        if let Some(lost) = self.lost_nonce.filter(|lost| lost.index > first.after) {
            fit = fit.max(compare_nonce(client, lost).await?);
        }
        match fit {
            Fit::Safe => {}
            Fit::Unknown => return Ok(Opened::Incomparable),
            Fit::Differs => return confirmed_index(client, cluster_id).await.map(|_| Opened::Fork),
        }
        let link = self.link(first.after);
        let chain = Chain { link, after: compared, applied: first.applied, seam, batches, begun };
        Ok(Opened::Chain(Box::new(chain)))
    }
}

impl Chain {
    pub(super) async fn next(&mut self) -> RpcResult<Batch> {
        if let Some(batch) = self.begun.take() {
            return Ok(batch);
        }
        self.batches.next().await?.ok_or_else(|| RpcError::unavailable("it has stopped"))
    }
}

/// An index that a quorum of this cluster has confirmed to the node just now.
async fn confirmed_index(client: &RpcClient, cluster_id: ClusterId) -> RpcResult<Index> {
    let position = position(client).await?;
    let read_index = if position.cluster_id == Some(cluster_id) { position.read_index } else { None };
    read_index.ok_or_else(|| RpcError::unavailable("the node lacks entries of the archive, and has no quorum"))
}

/// Asks a node how far it has come, and how far its cluster has.
pub(super) async fn position(client: &RpcClient) -> RpcResult<LogPosition> {
    let node = BackupStub::new(client.clone());
    let late = |_| Err(RpcError::deadline_exceeded(format!("the node has not answered in {POSITION_TIME:?}")));
    timeout(POSITION_TIME, node.position()).await.unwrap_or_else(late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_that_repeats_the_end_of_a_history_is_compared() {
        use Link::{Compared, Gap, Uncompared};
        for (case, last, has_log, end, after, expected) in [
            ("the node has the last entry", Some(20), true, 20, 19, Compared),
            ("it has only the next one", Some(20), true, 20, 20, Uncompared),
            ("it lacks that too", Some(20), true, 20, 21, Gap { after: 20 }),
            ("a backup comes after the log", Some(20), true, 25, 4, Uncompared),
            ("a series", Some(20), false, 20, 90, Uncompared),
            ("no files", None, false, 0, 90, Uncompared),
        ] {
            assert_eq!(Tail { last, has_log, end, ..Tail::default() }.link(after), expected, "{case}");
        }
    }
}
