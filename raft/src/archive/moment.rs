//! The names of a past state: its history, its revision and its date.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::rsm::inspect::date;
use crate::services::raft::{ClusterId, Index};

/// The clocks of two leaders may differ by this much without making a time ambiguous.
pub(crate) const SKEW_MS_MAX: u64 = 1_000;

/// One sequence of calls. A restore begins another cluster, and a cluster that goes back to an earlier state of its
/// disks begins a *fork*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryId {
    /// The first release gave its clusters no id.
    pub cluster_id: Option<ClusterId>,
    /// How many forks of this cluster came before.
    pub fork: u32,
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.fork > 0 {
            write!(f, "fork {} of ", self.fork)?;
        }
        match self.cluster_id {
            Some(cluster_id) => write!(f, "cluster {cluster_id}"),
            None => f.write_str("a cluster without an id"),
        }
    }
}

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Point {
    Revision(Index),
    /// In milliseconds since 1970.
    Date(u64),
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Date(date_ms) => f.write_str(&date(*date_ms).unwrap_or_default()),
        }
    }
}

/// The state after one entry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Moment {
    pub revision: Index,
    pub date_ms: Option<u64>,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.date_ms.and_then(date) {
            Some(date) => write!(f, "revision {} ({date})", self.revision),
            None => write!(f, "revision {}", self.revision),
        }
    }
}

/// Consecutive revisions, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revisions {
    pub first: Index,
    pub last: Index,
}

impl Revisions {
    pub fn contains(self, revision: Index) -> bool {
        (self.first..=self.last).contains(&revision)
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the revisions {} to {}", self.first, self.last)
    }
}

/// Joins the ranges that touch or overlap. They come in the order of their beginnings.
pub(super) fn joined(ranges: impl IntoIterator<Item = Revisions>) -> Vec<Revisions> {
    let mut runs: Vec<Revisions> = Vec::new();
    for range in ranges {
        match runs.last_mut() {
            Some(run) if range.first <= run.last.saturating_add(1) => run.last = run.last.max(range.last),
            Some(_) | None => runs.push(range),
        }
    }
    runs
}

/// Milliseconds since 1970.
pub(super) fn date_ms(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
