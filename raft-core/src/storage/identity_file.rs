//! The file that says which node a directory belongs to.
//!
//! The file is `identity.json`: `{"format":1,"crc32":N,"identity":{…}}`, with the CRC-32 (IEEE) of the text of
//! `identity`. It is replaced atomically: a new file is written and synced, then renamed, and the name is synced.
//!
//! The data directory determines a node's identity. An empty directory gets a new incarnation, so its node never
//! bootstraps a cluster, votes or acknowledges entries on behalf of the node that had its id before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::disk::{IDENTITY_NAME, TEMPORARY_IDENTITY_NAME};
use super::{Disk, StorageError, format};
use crate::services::raft::{ClusterId, Incarnation, Index, NodeId};

const FORMAT: u32 = 1;

/// The greatest length of the file. A node writes far less.
const FILE_BYTES_MAX: u64 = 64 << 10;

const ADVICE: &str = "Bring back the file as it was written. If it is lost, move the whole directory away and start \
    the node with an empty one: it rejoins its cluster and votes again once it has caught up. For the only node of \
    a cluster, remove the file and use `debug recover --force-new-cluster` instead";

/// The identity of a node, as its directory contains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    /// The node.
    pub node: NodeId,
    /// The name of its cluster.
    pub cluster: String,
    /// Identifies the data directory; see [`Incarnation`].
    pub incarnation: Incarnation,
    /// The id of the cluster that the node belongs to, once it is known. It never changes.
    pub cluster_id: Option<ClusterId>,
    /// The stage of the node in its cluster.
    pub standing: Standing,
    /// The nodes and URLs of a cluster from an earlier version, until its log contains them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub static_members: BTreeMap<NodeId, String>,
    /// The entries of the log that the node skips at an operator's request.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<Index>,
}

/// The stage of a node in its cluster. It decides what an empty log means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// The node has promised nothing. If its log is empty, it does not belong to a cluster either.
    New,
    /// The node was started to join the cluster `cluster_id`, and has promised nothing yet.
    Joining,
    /// The log may contain promises to other nodes. If it is empty, it was lost.
    Member,
    /// The log was lost. The node has a new incarnation, which has promised nothing yet.
    LogLost,
}

impl NodeIdentity {
    /// The identity of a new node, which belongs to no cluster and has promised nothing.
    pub fn new(node: NodeId, cluster: String) -> Self {
        Self {
            node,
            cluster,
            incarnation: Incarnation::random(),
            cluster_id: None,
            standing: Standing::New,
            static_members: BTreeMap::new(),
            skipped: BTreeSet::new(),
        }
    }
}

/// The content of the file: the identity as JSON text, with its format and checksum.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    format: u32,
    crc32: u32,
    identity: Box<RawValue>,
}

/// The identity file of a running node. The value of [`IdentityFile::get`] is always on the disk.
pub struct IdentityFile {
    disk: Arc<dyn Disk>,
    saved: Mutex<NodeIdentity>,
    /// Locked while the file is replaced, so that changes happen one after the other.
    replacing: Mutex<()>,
}

impl std::fmt::Debug for IdentityFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("IdentityFile").field(&self.get()).finish()
    }
}

impl IdentityFile {
    /// The error for a directory that belongs to a node other than the one being started.
    pub fn foreign(disk: &dyn Disk, what: String) -> StorageError {
        StorageError::Foreign { path: disk.path(IDENTITY_NAME), what }
    }

    /// Reads the identity in a directory. `None` if there is no such file.
    ///
    /// # Errors
    /// - [`StorageError::Foreign`] if the file has a newer format.
    /// - [`StorageError::Damaged`] if the file differs from what was written.
    /// - [`StorageError::Io`] if the disk fails.
    pub fn read(disk: &dyn Disk) -> Result<Option<NodeIdentity>, StorageError> {
        let failed = |error| StorageError::io(disk, IDENTITY_NAME)(error);
        let file = match disk.open(IDENTITY_NAME) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        let bytes = file.bytes().map_err(failed)?;
        if bytes > FILE_BYTES_MAX {
            return Err(damaged(disk, format!("{bytes} bytes are more than a node writes")));
        }
        let text = super::read_all(disk, IDENTITY_NAME)?;
        let parsed: Envelope = match serde_json::from_slice(&text) {
            Ok(parsed) => parsed,
            Err(error) => {
                // A newer format may have fields that this release does not know.
                return Err(match newer_format(&text) {
                    Some(format) => unknown_format(disk, format),
                    None => damaged(disk, error.to_string()),
                });
            }
        };
        let crc32 = crc32fast::hash(parsed.identity.get().as_bytes());
        // The checksum covers only `identity`, not `format`, whereas that of any later format must cover the number
        // too. So if the checksum fits and the number is one bit away from ours (`is_flipped`), this is our format with
        // a damaged digit, and not the file of a newer release.
        if crc32 == parsed.crc32 && format::is_flipped(parsed.format, FORMAT) {
            return Err(damaged(disk, format!("it has format {FORMAT}, not {} as it says", parsed.format)));
        }
        if parsed.format != FORMAT {
            return Err(unknown_format(disk, parsed.format));
        }
        if crc32 != parsed.crc32 {
            return Err(damaged(disk, format!("its checksum is {crc32}, not {} as it says", parsed.crc32)));
        }
        let identity: NodeIdentity =
            serde_json::from_str(parsed.identity.get()).map_err(|error| damaged(disk, error.to_string()))?;
        Ok(Some(identity))
    }

    /// The error for a directory whose log belongs to a cluster, but which has no identity file.
    pub fn missing(disk: &dyn Disk, cluster_id: ClusterId) -> StorageError {
        damaged(disk, format!("the file is missing, and the log beside it belongs to the cluster {cluster_id}"))
    }

    /// Writes the identity file of a directory, which the caller has locked, and replaces an existing one.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(disk: Arc<dyn Disk>, identity: NodeIdentity) -> Result<Self, StorageError> {
        match write(&*disk, &identity) {
            // A node must be able to start on a full disk. If the file has this identity already, a sync is enough.
            Err(error) if error.is_full() && Self::read(&*disk)?.as_ref() == Some(&identity) => {
                let sync = disk.open(IDENTITY_NAME).and_then(|file| file.sync()).and_then(|()| disk.sync_names());
                sync.map_err(StorageError::io(&*disk, IDENTITY_NAME))?;
            }
            written => written?,
        }
        Ok(Self { disk, saved: Mutex::new(identity), replacing: Mutex::default() })
    }

    /// The identity of the node.
    pub fn get(&self) -> NodeIdentity {
        self.saved().clone()
    }

    /// The node's incarnation, and the id of its cluster once it is known.
    pub fn ids(&self) -> (Incarnation, Option<ClusterId>) {
        let saved = self.saved();
        (saved.incarnation, saved.cluster_id)
    }

    /// The stage of the node in its cluster.
    pub fn standing(&self) -> Standing {
        self.saved().standing
    }

    /// Changes the identity. When this returns, the change is on the disk. It blocks.
    ///
    /// # Errors
    /// If the disk fails. The identity is then unchanged.
    pub fn update(&self, change: impl FnOnce(&mut NodeIdentity)) -> Result<(), StorageError> {
        let _replacing = self.replacing.lock();
        let mut identity = self.get();
        change(&mut identity);
        if identity != self.get() {
            write(&*self.disk, &identity)?;
            *self.saved() = identity;
        }
        Ok(())
    }

    /// Writes the file again if it is damaged or missing. It blocks.
    #[doc(hidden)]
    pub fn repair(&self) -> Result<(), StorageError> {
        let _replacing = self.replacing.lock();
        let damage = match Self::read(&*self.disk) {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => "the file is missing".to_owned(),
            Err(StorageError::Damaged { what, .. }) => what,
            Err(other) => other.to_string(),
        };
        tracing::error!("the identity of the node is written again: {damage}");
        write(&*self.disk, &self.get())
    }

    fn saved(&self) -> MutexGuard<'_, NodeIdentity> {
        self.saved.lock()
    }
}

/// Replaces the file atomically and durably.
fn write(disk: &dyn Disk, identity: &NodeIdentity) -> Result<(), StorageError> {
    let failed = |error| StorageError::io(disk, IDENTITY_NAME)(error);
    let text = || {
        let identity = serde_json::value::to_raw_value(identity)?;
        let crc32 = crc32fast::hash(identity.get().as_bytes());
        serde_json::to_vec(&Envelope { format: FORMAT, crc32, identity })
    };
    let mut text = text().map_err(|error| failed(error.into()))?;
    text.push(b'\n');
    let replace = || {
        let file = disk.create(TEMPORARY_IDENTITY_NAME)?;
        file.write_at(&text, 0)?;
        file.sync()?;
        drop(file);
        disk.rename(TEMPORARY_IDENTITY_NAME, IDENTITY_NAME)?;
        disk.sync_names()
    };
    replace().map_err(failed)
}

fn damaged(disk: &dyn Disk, what: String) -> StorageError {
    StorageError::Damaged { path: disk.path(IDENTITY_NAME), offset: 0, what, advice: ADVICE }
}

/// The format that a file names, if it is newer than [`FORMAT`].
fn newer_format(text: &[u8]) -> Option<u32> {
    let value: serde_json::Value = serde_json::from_slice(text).ok()?;
    let format = value.get("format")?.as_u64()?;
    let format = u32::try_from(format).unwrap_or(u32::MAX);
    (format > FORMAT).then_some(format)
}

fn unknown_format(disk: &dyn Disk, format: u32) -> StorageError {
    let what = format!("written in format {format}; this version of the binary knows format {FORMAT} only");
    StorageError::Foreign { path: disk.path(IDENTITY_NAME), what }
}
