//! A check that has confirmed nobody's replies. No node exits, and none takes snapshots, until a later one does.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use traitwire::log::Excerpt;

use crate::error::SEE_GUIDE;
use crate::rsm::machine::digest::{Sums, difference};
use crate::services::raft::Index;

pub(super) struct Dispute {
    pub(super) check: Index,
    /// A method, or a field of its replies, in which the nodes differ.
    pub(super) field: String,
    pub(super) side: Side,
    pub(super) refusals: Option<Refusals>,
}

/// Where this node stands in a dispute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// The dispute is not between releases, so any node may be right.
    Unknown,
    /// It has the replies of the previous release.
    Older,
    Newer,
}

/// The commands that this node has refused for lack of memory while it applied them.
#[derive(Clone, Copy)]
pub(super) struct Refusals {
    pub(super) first: Index,
    pub(super) last: Index,
    pub(super) count: u64,
}

impl Side {
    /// `older` has the replies of the previous release, if only newer binaries have others.
    pub(super) fn new(own: &Sums, older: Option<&Sums>) -> Self {
        match older {
            None => Self::Unknown,
            Some(older) if difference(own, older).is_none() => Self::Older,
            Some(_) => Self::Newer,
        }
    }
}

impl Dispute {
    /// A message for the operator.
    pub(super) fn describe(&self) -> String {
        let cause = match self.side {
            Side::Unknown => "and no majority has the same",
            Side::Older | Side::Newer => "because a new release changes them without a new `version`",
        };
        let remedy = match (self.side, self.refusals) {
            (Side::Older, _) => {
                "Keep this node running, and start its release on the nodes that are not ready".to_owned()
            }
            (Side::Newer, _) => "Start the previous release on this node".to_owned(),
            (Side::Unknown, Some(Refusals { first, last, count })) => format!(
                "This node has refused {count} commands for lack of memory, from index {first} to {last}. If the \
                 others name other numbers, they have run other commands there: keep the node that led then"
            ),
            (Side::Unknown, None) => "Start the missing nodes, or the binary that all ran before, or keep the right \
                                      node. If all run one binary, that method is not deterministic"
                .to_owned(),
        };
        format!(
            "up to index {} the nodes have different replies or timers (`{}`), {cause}. No node takes snapshots. \
             {remedy}. {SEE_GUIDE}",
            self.check,
            Excerpt(&self.field)
        )
    }
}
