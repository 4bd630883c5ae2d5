//! The commands that every voter understands, as far as the log says.

use std::collections::BTreeSet;
use std::sync::Arc;

use traitwire::sync::RwLock;

/// The names of the commands that every voter knows, according to the log. Shared by the state, which learns them from
/// the log, and by the tasks that submit commands.
///
/// An entry with the name of a command comes before the first such command. Without any, no such command has run.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct KnownCommands(Arc<RwLock<Option<BTreeSet<String>>>>);

impl KnownCommands {
    /// Whether every voter knows a command. `None` if no entry that this node has applied names any.
    pub(in crate::rsm) fn has(&self, name: &str) -> Option<bool> {
        self.0.read().as_ref().map(|names| names.contains(name))
    }

    /// Whether the log has named any commands.
    pub(in crate::rsm) fn are_named(&self) -> bool {
        self.0.read().is_some()
    }

    /// Whether the log says that every voter knows all these commands.
    pub(in crate::rsm) fn has_all(&self, names: &[&str]) -> bool {
        self.0.read().as_ref().is_some_and(|known| names.iter().all(|name| known.contains(*name)))
    }

    /// Adds commands that every voter knows. An entry without any says nothing about commands.
    pub(in crate::rsm) fn add(&self, names: Vec<String>) {
        if !names.is_empty() {
            self.0.write().get_or_insert_default().extend(names);
        }
    }

    /// A copy of the names. `None` if the log has named none.
    pub(in crate::rsm) fn get(&self) -> Option<BTreeSet<String>> {
        self.0.read().clone()
    }

    /// Replaces the names by those of a snapshot.
    pub(in crate::rsm) fn restore(&self, names: Option<BTreeSet<String>>) {
        *self.0.write() = names;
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
