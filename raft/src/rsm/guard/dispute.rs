//! A check that has confirmed nobody's replies. No node exits, and none takes snapshots, until a later one does.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use traitwire::log::Excerpt;

use super::standing::Verdict;
use crate::error::SEE_GUIDE;
use crate::rsm::machine::digest::{Sums, difference};
use crate::services::raft::Index;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::rsm) struct Dispute {
    pub(in crate::rsm) check: Index,
    /// A method, or a field of its replies, in which the nodes differ.
    pub(in crate::rsm) field: String,
    pub(in crate::rsm) side: Side,
    pub(in crate::rsm) refusals: Option<Refusals>,
}

/// Where this node stands in a dispute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::rsm) enum Side {
    /// The dispute is not between releases, so any node may be right.
    Unknown,
    /// It has the replies of the nodes in force.
    Won,
    Lost,
    /// Only outvoted nodes have reported, so the check says nothing about any node.
    Undecided,
}

/// The commands that this node has refused for lack of memory while it applied them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::rsm) struct Refusals {
    pub(in crate::rsm) first: Index,
    pub(in crate::rsm) last: Index,
    pub(in crate::rsm) count: u64,
}

impl Side {
    /// `upheld` is that field of [`Comparison::Disputed`](crate::rsm::log::decision::Comparison::Disputed).
    pub(in crate::rsm) fn new(own: &Sums, upheld: Option<&Sums>) -> Self {
        match upheld {
            None => Self::Unknown,
            Some(upheld) if upheld.is_empty() => Self::Undecided,
            Some(upheld) if difference(own, upheld).is_none() => Self::Won,
            Some(_) => Self::Lost,
        }
    }

    pub(super) fn verdict(self) -> Verdict {
        match self {
            Self::Won | Self::Undecided => Verdict::Equal,
            Self::Unknown => Verdict::Disputed,
            Self::Lost => Verdict::Outvoted,
        }
    }
}

impl Dispute {
    /// What is known once this dispute has followed another. The digests still hold the replies that a node has lost
    /// with, so only a check that confirms them can end that.
    pub(super) fn following(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if earlier.side == Side::Lost || self.side == Side::Undecided => earlier,
            Some(_) | None => self,
        }
    }

    /// A message for the operator.
    pub(super) fn describe(&self) -> String {
        let check = self.check;
        let field = Excerpt(&self.field);
        let differ = format!("up to index {check} the nodes have different replies or timers (`{field}`)");
        let what = match self.side {
            Side::Unknown => format!("{differ}, and no majority has the same"),
            Side::Won | Side::Lost => format!("{differ}, because a new release changes them without a new `version`"),
            Side::Undecided => format!("at index {check} only nodes that are outvoted have taken part in a check"),
        };
        let remedy = match (self.side, self.refusals) {
            (Side::Won, _) => {
                "Keep this node running, and start its release on the nodes that are not ready".to_owned()
            }
            (Side::Lost, _) => "Start the previous release on this node".to_owned(),
            (Side::Undecided, _) => "Start the release that is in force on the nodes that are not ready".to_owned(),
            (Side::Unknown, Some(Refusals { first, last, count })) => format!(
                "This node has refused {count} commands for lack of memory, from index {first} to {last}. If the \
                 others name other numbers, they have run other commands there: keep the node that led then"
            ),
            (Side::Unknown, None) => "Start the missing nodes, or the binary that all ran before, or keep the right \
                                      node. If all run one binary, that method is not deterministic"
                .to_owned(),
        };
        format!("{what}. No node takes snapshots. {remedy}. {SEE_GUIDE}")
    }
}
