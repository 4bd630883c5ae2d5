//! What a node was told about the backups and archives of its cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::services::raft::Index;

/// The last backup, and how far each archive reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BackupStatus {
    /// How many seconds ago the last backup was taken. Null if none was reported.
    pub backup_age_s: Option<u64>,
    /// The archives whose archivers have reported in the last day.
    pub archives: Vec<ArchiveStatus>,
}

/// How far one archive reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ArchiveStatus {
    /// The path of its directory.
    pub name: String,
    /// The last revision that it was known to restore. Null if it never had all calls.
    pub revision: Option<Index>,
    /// It may lack the calls of so many seconds. Without a revision, this is the time since its first report.
    pub lag_s: u64,
    /// Whether its archiver has stopped on request.
    pub is_stopped: bool,
    /// What keeps its archiver from working, if anything does.
    pub problem: Option<String>,
}
