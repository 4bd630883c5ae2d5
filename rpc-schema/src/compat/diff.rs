//! What changed between two contracts, and which programs it breaks.
//!
//! Clients write requests and servers read them; for replies it is the other way round. Therefore the same change
//! breaks different pairs of programs. Arguments that allow fewer values break old clients of a new server, and replies
//! that allow fewer values break new clients of an old server. The first pair occurs when a server is upgraded before
//! its clients, both occur in a cluster that is upgraded node by node.
//!
//! - `methods.rs` compares services and methods, `message.rs` the schemas of one message: `fields.rs` the fields of
//!   objects, `renames.rs` their names, `variants.rs` enums, `order.rs` the order of untagged ones, `values.rs`
//!   numbers, strings and lists.
//! - `schema/shape.rs` says what a schema means, apart from how it is written, and `schema/bounds.rs` which bounds are
//!   tighter.
//! - For replicated services, `versions.rs` compares the versions. `commands.rs` and `state.rs` say what a change of a
//!   message or of the state does to the nodes of a cluster.
//! - `protocols.rs` compares tools, and the paths and the numbers of gRPC services. `zeros.rs` compares what their
//!   absent fields mean.
//! - `rule.rs` names the rules, `report.rs` writes reports.
//!
//! Three extensions say what JSON Schema cannot: `x-open-enum: true` on an enum with a variant for unknown values
//! (`#[serde(other)]`), `x-aliases: ["old"]` on a field with further names (`#[serde(alias = "old")]`), and
//! `x-since: 2` on a variant that a command may have only from that version of its service on.

mod commands;
mod fields;
mod message;
mod methods;
mod order;
mod protocols;
mod renames;
mod report;
mod rule;
mod state;
mod values;
mod variants;
mod versions;
mod zeros;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

pub use methods::compare;
pub use report::{Report, Style};
pub use rule::Rule;

use crate::Compat;

/// One change between two contracts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind of change.
    pub rule: Rule,
    /// How severe it is, given the compatibility level of its service.
    pub severity: Severity,
    /// Which programs it breaks.
    pub breaks: Breaks,
    /// The service that has changed.
    pub service: String,
    /// The wire name of the method. `None` if the change concerns the service as a whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The service, the method, or a place in one of its messages, such as `put.arguments.version`.
    pub path: String,
    /// The old state, in a few words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// The new state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
    /// The change and its consequence, as a sentence.
    pub message: String,
}

/// How severe a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The compatibility level of the service forbids the change, or it would stop a node or lose its data.
    Error,
    /// The change is allowed, but may surprise.
    Warning,
    /// The change breaks nothing, or the service promises no compatibility.
    Note,
}

/// Which pairs of programs a change breaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Breaks {
    /// Old clients with a new server.
    pub backward: bool,
    /// New clients with an old server.
    pub forward: bool,
}

/// What a lock knows about the time before the old contract.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// For how many releases each method has been deprecated.
    pub deprecated_releases: BTreeMap<String, usize>,
    /// Wire names of removed methods, which must not be used again.
    pub reserved: BTreeSet<String>,
}

/// The effect of a change, regardless of the service's compatibility level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// It breaks these programs, or none.
    Breaks(Breaks),
    /// It breaks no program, but may surprise.
    Warns,
    /// It may break any program, because its meaning is not known.
    Undecided,
    /// It removes a safeguard, such as the reservation of a name.
    Forbidden,
}

impl From<Breaks> for Effect {
    fn from(breaks: Breaks) -> Self {
        Self::Breaks(breaks)
    }
}

impl Effect {
    fn breaks(self) -> Breaks {
        match self {
            Self::Breaks(breaks) => breaks,
            Self::Undecided => Breaks::BOTH,
            Self::Warns | Self::Forbidden => Breaks::default(),
        }
    }

    /// How severe the effect is for a service that has promised `level`.
    fn severity(self, level: Compat) -> Severity {
        let breaks = self.breaks();
        match (level, self) {
            (Compat::None, _) => Severity::Note,
            (Compat::Full | Compat::Backward, Self::Forbidden) => Severity::Error,
            (Compat::Full | Compat::Backward, Self::Warns) | (Compat::Backward, Self::Undecided) => Severity::Warning,
            (Compat::Full, Self::Undecided) => Severity::Error,
            (Compat::Full, Self::Breaks(_)) if breaks.forward || breaks.backward => Severity::Error,
            (Compat::Backward, Self::Breaks(_)) if breaks.backward => Severity::Error,
            (Compat::Backward, Self::Breaks(_)) if breaks.forward => Severity::Warning,
            (Compat::Full | Compat::Backward, Self::Breaks(_)) => Severity::Note,
        }
    }
}

impl Breaks {
    const BACKWARD: Self = Self { backward: true, forward: false };
    const FORWARD: Self = Self { backward: false, forward: true };
    const BOTH: Self = Self { backward: true, forward: true };

    /// `B` for old clients with a new server, `F` for new clients with an old server.
    pub fn as_str(self) -> &'static str {
        match (self.backward, self.forward) {
            (true, true) => "B+F",
            (true, false) => "B",
            (false, true) => "F",
            (false, false) => "-",
        }
    }
}

impl Serialize for Breaks {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        })
    }
}
