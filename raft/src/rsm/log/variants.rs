//! The variants of enums that the commands of this binary can have.
//!
//! A node exits at a variant that it cannot read, just as at an unknown command. So the log lists the variants that
//! every voter knows among the [`KnownCommands`], and a leader lets no other one pass.

use std::sync::atomic::{AtomicBool, Ordering};

use super::known_commands::KnownCommands;

/// This name among the known commands says that the variants are listed. Release 0.1.4 has not listed them, so its logs
/// say nothing against any variant.
const LISTED: &str = "<variants>";

pub(in crate::rsm) struct Variants {
    /// With [`LISTED`]. Empty if the state machine cannot name its variants.
    names: Vec<String>,
    checksum: Option<u32>,
    /// Whether the log was seen to list them all, which it then does for good.
    are_known: AtomicBool,
}

impl Variants {
    pub(in crate::rsm) fn new(names: Option<Vec<String>>) -> Self {
        let Some(mut names) = names else {
            return Self { names: Vec::new(), checksum: None, are_known: AtomicBool::new(true) };
        };
        names.push(LISTED.to_owned());
        names.sort();
        let checksum = crc32fast::hash(names.join("\n").as_bytes());
        Self { names, checksum: Some(checksum), are_known: AtomicBool::new(false) }
    }

    /// What the log is to list once every voter has the same checksum.
    pub(in crate::rsm) fn names(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }

    pub(in crate::rsm) fn checksum(&self) -> Option<u32> {
        self.checksum
    }

    /// Whether a command may have a variant that some voter lacks. Every command asks this, and only those of a rollout
    /// pay for more than one load.
    pub(in crate::rsm) fn may_be_unknown(&self, known: &KnownCommands) -> bool {
        if self.are_known.load(Ordering::Relaxed) || known.has(LISTED) != Some(true) {
            return false;
        }
        let are_known = known.has_all(&self.names());
        self.are_known.store(are_known, Ordering::Relaxed);
        !are_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_that_lists_variants_can_lack_one() {
        let variants = |names: &[&str]| Variants::new(Some(names.iter().map(ToString::to_string).collect()));
        let old = variants(&[]);
        let new = variants(&["add to:South"]);
        let known = KnownCommands::default();
        known.add(vec!["add".to_owned()]);
        assert!(!new.may_be_unknown(&known));
        known.add(old.names.clone());
        assert!(new.may_be_unknown(&known) && !old.may_be_unknown(&known));
        known.add(new.names.clone());
        assert!(!new.may_be_unknown(&known));
    }
}
