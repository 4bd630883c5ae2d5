//! Knows whether the other nodes answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use traitwire::sync::{Mutex, RwLock};
use traitwire::{Code, RpcError};

use crate::services::raft::{Index, NodeId};

/// The outcomes of the requests to each of the other nodes since the last check. Noting one does not read a clock.
#[derive(Debug, Default)]
pub struct Contacts {
    nodes: RwLock<BTreeMap<NodeId, Arc<Contact>>>,
    /// The index of the newest snapshot that a node could not restore; 0 if there is none.
    refused_snapshot: AtomicU64,
}

#[derive(Debug, Default)]
struct Contact {
    has_answered: AtomicBool,
    has_failed: AtomicBool,
    /// The first error since the last check.
    error: Mutex<Option<RpcError>>,
}

/// The outcome of the requests to a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Contacted {
    /// Nothing was sent.
    Not,
    /// The node has answered at least one.
    Answered,
    /// The node has answered none, for this reason.
    Failed(RpcError),
}

impl Contacts {
    /// Follows a change of the membership. Keeps the outcomes for nodes that stay.
    pub(crate) fn set_nodes(&self, nodes: &[NodeId]) {
        let mut contacts = self.nodes.write();
        contacts.retain(|node, _| nodes.contains(node));
        for node in nodes {
            contacts.entry(*node).or_default();
        }
    }

    fn get(&self, node: NodeId) -> Option<Arc<Contact>> {
        self.nodes.read().get(&node).cloned()
    }

    /// Notes the outcome of a request. Only the first failure since the last [`Contacts::take`] is kept. An error that
    /// only says that the node is busy counts as an answer.
    pub fn note<T>(&self, to: NodeId, outcome: Result<&T, &RpcError>) {
        let Some(contact) = self.get(to) else { return };
        match outcome {
            Err(error) if !is_from_busy_peer(error) => {
                let had_failed = contact.has_failed.swap(true, Ordering::Relaxed);
                if !had_failed {
                    *contact.error.lock() = Some(error.clone());
                }
            }
            Ok(_) | Err(_) => {
                // The flag is read before it is written, because a cache line that is only read stays shared.
                if !contact.has_answered.load(Ordering::Relaxed) {
                    contact.has_answered.store(true, Ordering::Relaxed);
                }
            }
        }
    }

    /// Notes that a node could not restore the snapshot with this index.
    pub(crate) fn note_refused_snapshot(&self, index: Index) {
        self.refused_snapshot.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether a node could not restore the snapshot with this index.
    #[doc(hidden)]
    pub fn has_refused_snapshot(&self, index: Index) -> bool {
        index > 0 && self.refused_snapshot.load(Ordering::Relaxed) == index
    }

    /// Returns the outcome of the requests to a node since the last call, and forgets it. One answer outweighs any
    /// number of failures.
    pub fn take(&self, to: NodeId) -> Contacted {
        let Some(contact) = self.get(to) else { return Contacted::Not };
        let error = contact.error.lock().take();
        contact.has_failed.store(false, Ordering::Relaxed);
        let has_answered = contact.has_answered.swap(false, Ordering::Relaxed);
        if has_answered {
            return Contacted::Answered;
        }
        match error {
            Some(error) => Contacted::Failed(error),
            None => Contacted::Not,
        }
    }
}

/// Whether an error comes from a working peer with too much to do. A peer that refuses messages, because it belongs to
/// another cluster or is not a node at all, counts as unreachable, and the error says why.
fn is_from_busy_peer(error: &RpcError) -> bool {
    error.code() == Code::ResourceExhausted
}

/// The message without the URL that the HTTP client puts before it. Log lines already contain the URL.
pub fn reason(message: &str) -> &str {
    let after_url = message.strip_prefix("error sending request for url (").and_then(|rest| rest.split_once("): "));
    after_url.map_or(message, |(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_is_reported_once_and_an_answer_outweighs_failures() {
        let contacts = Contacts::default();
        contacts.set_nodes(&[2]);
        let gone = RpcError::unavailable("refused");
        let late = RpcError::deadline_exceeded("late");
        assert_eq!(contacts.take(2), Contacted::Not);
        contacts.note::<()>(2, Err(&gone));
        contacts.note::<()>(2, Err(&late));
        assert_eq!((contacts.take(2), contacts.take(2)), (Contacted::Failed(gone.clone()), Contacted::Not));
        contacts.note::<()>(2, Err(&late));
        contacts.note(2, Ok(&()));
        assert_eq!((contacts.take(2), contacts.take(2)), (Contacted::Answered, Contacted::Not));
        contacts.note::<()>(2, Err(&RpcError::resource_exhausted("busy")));
        assert_eq!(contacts.take(2), Contacted::Answered);
        let stranger = RpcError::unimplemented("HTTP 404");
        contacts.note::<()>(2, Err(&stranger));
        assert_eq!(contacts.take(2), Contacted::Failed(stranger));
        contacts.note(3, Ok(&()));
        assert_eq!(contacts.take(3), Contacted::Not);
    }

    #[test]
    fn contacts_follow_the_nodes_of_the_cluster() {
        let contacts = Contacts::default();
        contacts.set_nodes(&[2, 3]);
        contacts.note(2, Ok(&()));
        contacts.note(3, Ok(&()));
        contacts.set_nodes(&[3, 4]);
        contacts.note(2, Ok(&()));
        contacts.note(4, Ok(&()));
        assert_eq!([2, 3, 4].map(|node| contacts.take(node) == Contacted::Answered), [false, true, true]);
    }
}
