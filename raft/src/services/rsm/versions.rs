//! The versions of the services of a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The versions that a node works by, and those that its program can run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct VersionsReply {
    /// One for each replicated service, after `rsm`, which stands for everything below them.
    pub versions: Vec<VersionInfo>,
    /// Whether this node keeps the cluster from raising its versions.
    pub holds_version: bool,
    /// The release of Traitwire that the node is built with. Absent if it does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
}

/// The versions of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct VersionInfo {
    /// The prefix of the service, or the name of its trait.
    pub name: String,
    /// The version by which commands run, as far as the node has applied the log.
    pub version: u32,
    /// The oldest version whose rules the program has.
    pub oldest: u32,
    /// The version of the program.
    pub newest: u32,
}
