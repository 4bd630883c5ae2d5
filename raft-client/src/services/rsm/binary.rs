//! The binary of a node beside those that are in force, and what the consistency checks have found about the node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The binary of a node, and those that are in force in its cluster. Any other binary is on trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BinaryStatus {
    /// A checksum of the node's binary, in hexadecimal digits.
    pub checksum: String,
    /// The checksums of the binaries in force. Empty until the log names some.
    pub in_force: Vec<String>,
    /// What the consistency checks have found about the node.
    pub standing: NodeStanding,
}

impl BinaryStatus {
    #[doc(hidden)]
    pub fn new(checksum: u64, in_force: &[u64], standing: NodeStanding) -> Self {
        let digits = |checksum: &u64| format!("{checksum:016x}");
        Self { checksum: digits(&checksum), in_force: in_force.iter().map(digits).collect(), standing }
    }

    /// Whether the node's binary is not in force.
    pub fn is_on_trial(&self) -> bool {
        !self.in_force.contains(&self.checksum)
    }
}

/// What the consistency checks have found about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NodeStanding {
    /// No check has compared its state since it started, and no difference is known.
    Unchecked,
    /// It has the replies and the data that count as right.
    Agrees,
    /// The nodes have begun to differ under its binary, and none counts as right.
    Disputed,
    /// It has begun to differ under its binary, and others count as right.
    Outvoted,
    /// It differed before it got its binary, or an operator has accepted the difference.
    DifferedBefore,
    /// A later release has reported something else.
    #[serde(other)]
    Unknown,
}
