//! `archive.json`, in which an archiver tells other commands what it keeps and whom it follows.

use std::fmt;
use std::io::{self, Read, Write};
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::{Flaw, Unreadable};
use super::moment::HistoryId;
use super::store::Store;
use crate::publish::IfExists;
use crate::rsm::Nonce;
use crate::services::raft::Index;
use crate::storage::format;

const NAME: &str = "archive.json";
const FORMAT: u32 = 1;
const BYTES_MAX: u64 = 4 << 10;

/// How many earlier histories are recorded. Each takes at most 200 bytes.
const EARLIER_MAX: usize = 16;

/// The default retention of an archiver. Archives of release 0.1.5, which have no record, were kept by it too.
pub(crate) const DEFAULT_KEEP: Keep = Keep::Time(Duration::from_secs(7 * 24 * 60 * 60));

/// The retention of a series or an archive.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Keep {
    #[serde(rename = "backups")]
    Count(NonZeroUsize),
    #[serde(rename = "time")]
    Time(Duration),
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "its last {count} backups"),
            Self::Time(time) => write!(f, "its last {}", humantime::format_duration(*time)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    format: u32,
    pub(super) keep: Keep,
    pub(super) followed: Option<Followed>,
    /// Those that it has followed before, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) earlier: Vec<Followed>,
}

/// The history that the archiver has followed last.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Followed {
    pub(super) history: HistoryId,
    #[serde(flatten)]
    pub(super) high_water: HighWater,
}

/// How far the files of a history have reached. It is all that is left of them once they are gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct HighWater {
    /// Files are missing if they end earlier.
    pub(super) revision: Index,
    /// The last one that is known up to there. A log with another one must not fill their place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_nonce: Option<Nonce>,
}

impl HighWater {
    pub(super) fn max(self, other: Self) -> Self {
        let last_nonce = self.last_nonce.into_iter().chain(other.last_nonce).max_by_key(|nonce| nonce.index);
        Self { revision: self.revision.max(other.revision), last_nonce }
    }
}

impl Record {
    pub(super) fn new(keep: Keep, followed: Option<Followed>) -> Self {
        Self { format: FORMAT, keep, followed, earlier: Vec::new() }
    }

    /// The record that follows this one. A history never reaches less far than it has.
    pub(super) fn next(&self, keep: Keep, followed: Option<Followed>) -> Self {
        let mut known = Vec::from_iter(self.earlier.iter().copied().chain(self.followed));
        if let Some(mut new) = followed {
            if let Some(place) = known.iter().position(|old| old.history == new.history) {
                new.high_water = new.high_water.max(known.remove(place).high_water);
            }
            known.push(new);
        }
        let followed = known.pop();
        let earlier = known.split_off(known.len().saturating_sub(EARLIER_MAX));
        Self { format: FORMAT, keep, followed, earlier }
    }

    /// `None` for a plain series, and for an archive of release 0.1.5.
    pub(super) fn read(store: &dyn Store, directory: &Path) -> Result<Option<Self>, Unreadable> {
        let path = directory.join(NAME);
        let mut json = Vec::new();
        let read = store.open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut json));
        match read.map_err(|error| Unreadable::from_io(&path, &error)) {
            Ok(_) => {}
            Err(Unreadable { flaw: Flaw::Gone, .. }) => return Ok(None),
            Err(unreadable) => return Err(unreadable),
        }
        format::read(&json, FORMAT).map(Some).map_err(|error| Unreadable::damaged(&path, format_args!("it {error}")))
    }

    pub(super) fn write(&self, store: &dyn Store, directory: &Path) -> io::Result<()> {
        let mut file = store.create(directory)?;
        file.write_all(format!("{}\n", serde_json::to_string(self)?).as_bytes())?;
        file.publish(&directory.join(NAME), IfExists::Replace)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::archive::memory::MemoryStore;
    use crate::services::raft::ClusterId;

    #[test]
    fn format_1_keeps_its_names_and_a_newer_one_is_refused_by_its_number() {
        let store = MemoryStore::new(|| UNIX_EPOCH);
        let directory = Path::new("archive");
        let path = directory.join(NAME);
        assert_eq!(Record::read(&store, directory), Ok(None));
        let high_water = HighWater { revision: 9, last_nonce: Some(Nonce { index: 8, value: 5 }) };
        let followed = Followed { history: HistoryId { cluster_id: Some(ClusterId(7)), fork: 1 }, high_water };
        let history = format!(r#""history":{{"cluster_id":"{}","fork":1}}"#, ClusterId(7));
        let end = r#""revision":9,"last_nonce":{"index":8,"value":5}"#;
        for (record, stored) in [
            (Record::new(Keep::Count(NonZeroUsize::MIN), None), r#""keep":{"backups":1},"followed":null"#.to_owned()),
            (
                Record::new(DEFAULT_KEEP, Some(followed)),
                format!(r#""keep":{{"time":{{"secs":604800,"nanos":0}}}},"followed":{{{history},{end}}}"#),
            ),
        ] {
            record.write(&store, directory).unwrap();
            assert_eq!(String::from_utf8(store.read(&path).unwrap()).unwrap(), format!("{{\"format\":1,{stored}}}\n"));
            assert_eq!(Record::read(&store, directory), Ok(Some(record)));
        }
        store.write(&path, br#"{"format":2}"#.to_vec());
        assert!(Record::read(&store, directory).unwrap_err().to_string().contains("has format 2"));
    }

    #[test]
    fn the_end_of_a_history_stays_known_while_another_is_followed() {
        let at = |fork, revision| {
            let high_water = HighWater { revision, last_nonce: Some(Nonce { index: revision, value: u64::MAX }) };
            Followed { history: HistoryId { cluster_id: Some(ClusterId(u128::MAX)), fork }, high_water }
        };
        let mut record = Record::new(DEFAULT_KEEP, Some(at(0, 90)));
        for followed in [Some(at(0, 0)), Some(at(1, 7)), None] {
            record = record.next(DEFAULT_KEEP, followed);
        }
        assert_eq!((record.followed, &record.earlier[..]), (Some(at(1, 7)), &[at(0, 90)][..]));
        record = record.next(DEFAULT_KEEP, Some(at(0, 0)));
        assert_eq!((record.followed, &record.earlier[..]), (Some(at(0, 90)), &[at(1, 7)][..]));
        for fork in u32::MAX - 100..u32::MAX {
            record = record.next(DEFAULT_KEEP, Some(at(fork, u64::MAX)));
        }
        assert_eq!(record.earlier.len(), EARLIER_MAX);
        assert!((serde_json::to_vec(&record).unwrap().len() as u64) < BYTES_MAX);
    }
}
