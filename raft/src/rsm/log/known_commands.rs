//! The commands that every voter understands, as far as the log says.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, watch};
use traitwire::sync::{Mutex, RwLock};

/// The names of the commands that every voter knows, according to the log. Shared by the state, which learns them from
/// the log, and by the tasks that submit commands.
///
/// An entry with the name of a command comes before the first such command. Without any, no such command has run. The
/// same holds for the names of [`Variants`](super::variants::Variants), which are in this set too.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct KnownCommands {
    names: Arc<RwLock<Option<BTreeSet<String>>>>,
    inquiries: Arc<Inquiries>,
}

/// Lets a command that is not known so far wait until the leader has asked the members once more.
#[derive(Debug, Default)]
pub(crate) struct Inquiries {
    /// Each caller that waits holds a receiver. The next inquiry to begin takes this sender, and drops it at its end.
    next: Mutex<Option<watch::Sender<()>>>,
    wanted: Notify,
    /// Whether anybody makes inquiries. A state machine without a node has nobody.
    is_served: AtomicBool,
}

impl Inquiries {
    /// Waits for the end of an inquiry that begins after this call.
    pub(in crate::rsm) async fn ask(&self) {
        if !self.is_served.load(Ordering::Relaxed) {
            return;
        }
        let mut ended = self.next.lock().get_or_insert_with(|| watch::Sender::new(())).subscribe();
        self.wanted.notify_one();
        // Nothing is ever sent, so this ends when the sender is dropped.
        let _ = ended.changed().await;
    }

    /// Waits until a caller asks for an inquiry.
    pub(crate) async fn wanted(&self) {
        self.is_served.store(true, Ordering::Relaxed);
        self.wanted.notified().await;
    }

    /// Begins an inquiry. The callers that have asked so far wait until the result is dropped.
    pub(crate) fn begin(&self) -> Option<watch::Sender<()>> {
        self.next.lock().take()
    }
}

impl KnownCommands {
    pub(in crate::rsm) fn inquiries(&self) -> &Inquiries {
        &self.inquiries
    }

    /// Whether every voter knows a command. `None` if no entry that this node has applied names any.
    pub(in crate::rsm) fn has(&self, name: &str) -> Option<bool> {
        self.names.read().as_ref().map(|names| names.contains(name))
    }

    /// Whether the log has named any commands.
    pub(in crate::rsm) fn are_named(&self) -> bool {
        self.names.read().is_some()
    }

    /// Whether the log says that every voter knows all these commands.
    pub(in crate::rsm) fn has_all(&self, names: &[&str]) -> bool {
        self.names.read().as_ref().is_some_and(|known| names.iter().all(|name| known.contains(*name)))
    }

    /// Adds commands that every voter knows. An entry without any says nothing about commands.
    pub(in crate::rsm) fn add(&self, names: Vec<String>) {
        if !names.is_empty() {
            self.names.write().get_or_insert_default().extend(names);
        }
    }

    /// A copy of the names. `None` if the log has named none.
    pub(in crate::rsm) fn get(&self) -> Option<BTreeSet<String>> {
        self.names.read().clone()
    }

    /// Replaces the names by those of a snapshot.
    pub(in crate::rsm) fn restore(&self, names: Option<BTreeSet<String>>) {
        *self.names.write() = names;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_without_commands_says_nothing_and_others_add_up() {
        let known = KnownCommands::default();
        assert!(known.has("add").is_none() && !known.has_all(&["add"]));
        known.add(Vec::new());
        assert!(known.has("add").is_none());
        known.add(vec!["add".to_owned()]);
        assert_eq!((known.has("add"), known.has("reset")), (Some(true), Some(false)));
        assert!(known.has_all(&["add"]) && !known.has_all(&["add", "reset"]));
        known.add(vec!["reset".to_owned()]);
        assert!(known.has_all(&["add", "reset"]));
    }
}
