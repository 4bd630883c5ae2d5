//! The versions of the protocol between nodes, and how two nodes find one that both speak.
//!
//! A node accepts messages in each of its versions, and sends its newest. A receiver that refuses that names its own
//! versions, and the sender goes on in the newest common one. Raft treats the refused message as lost. The sender tries
//! its newest version again after any other failure, since the peer may have been upgraded.

use std::sync::atomic::{AtomicU32, Ordering};

use serde::{Deserialize, Serialize};
use serde_json::json;
use traitwire::{RpcError, RpcResult};

use super::PROTOCOL;

/// The key of the detail of an error that says why a sender is refused.
pub(crate) const REFUSED_SENDER: &str = "refused_sender";

/// The key of the detail of an error that names the versions of the node.
const DETAIL: &str = "protocols";

/// The versions that a node speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocols {
    pub oldest: u32,
    pub(crate) newest: u32,
}

impl Protocols {
    pub const OWN: Self = Self { oldest: 1, newest: PROTOCOL };

    pub fn contains(self, version: u32) -> bool {
        self.nearest(version) == version
    }

    /// The one of these versions that is closest to `version`.
    pub(crate) fn nearest(self, version: u32) -> u32 {
        version.clamp(self.oldest, self.newest)
    }

    /// Adds these versions to the refusal of a message.
    pub(crate) fn name_in(self, refusal: RpcError) -> RpcError {
        refusal.with_detail(json!({ DETAIL: self }))
    }

    /// The versions of a node that has refused a message for its version. `None` for any other error.
    fn named_in(error: &RpcError) -> Option<Self> {
        let detail = |key| error.details().iter().find_map(|detail| detail.get(key));
        let refusal = detail(REFUSED_SENDER)?;
        if refusal != "protocol" {
            return None;
        }
        Self::deserialize(detail(DETAIL)?).ok()
    }
}

/// The version in which this node speaks to one peer.
pub(super) struct Spoken {
    own: Protocols,
    version: AtomicU32,
}

impl Spoken {
    pub(super) fn new(own: Protocols) -> Self {
        Self { own, version: AtomicU32::new(own.newest) }
    }

    pub(super) fn version(&self) -> u32 {
        self.version.load(Ordering::Relaxed)
    }

    /// Learns from the outcome of a message which version the next one needs. Returns the outcome unchanged.
    pub(super) fn note<T>(&self, outcome: RpcResult<T>) -> RpcResult<T> {
        if let Err(error) = &outcome {
            let version = match Protocols::named_in(error) {
                Some(theirs) => self.own.nearest(theirs.newest),
                // The peer may be restarting with a newer release.
                None => self.own.newest,
            };
            self.version.store(version, Ordering::Relaxed);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends messages to a peer until it accepts one, and returns their versions.
    fn sent(spoken: &Spoken, peer: Protocols) -> Vec<u32> {
        let mut versions = Vec::new();
        while versions.len() < 3 {
            versions.push(spoken.version());
            let refusal = RpcError::internal("refused").with_detail(json!({ REFUSED_SENDER: "protocol" }));
            let refusal = peer.name_in(refusal);
            if spoken.note(peer.contains(spoken.version()).then_some(()).ok_or(refusal)).is_ok() {
                break;
            }
        }
        versions
    }

    #[test]
    fn two_nodes_speak_their_newest_common_version_through_an_upgrade() {
        let speaks = |oldest, newest| Protocols { oldest, newest };
        let spoken = Spoken::new(speaks(1, 3));
        assert_eq!(sent(&spoken, speaks(1, 1)), [3, 1]);
        assert_eq!(sent(&spoken, speaks(1, 1)), [1]);
        assert!(spoken.note::<()>(Err(RpcError::unavailable("it restarts"))).is_err());
        assert_eq!(sent(&spoken, speaks(1, 2)), [3, 2]);
        assert_eq!(sent(&spoken, speaks(3, 5)), [2, 3]);
        assert_eq!(sent(&spoken, speaks(4, 5)), [3, 3, 3], "they have none in common");
    }
}
