//! Which calls of a playback the checks in the log have compared.
//!
//! A backup has no digests of unconfirmed replies. So the first check after it covers more replies than were played,
//! and only its data can be compared.

use crate::services::raft::Index;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Comparisons {
    /// All calls up to here have had the results of the cluster.
    pub(crate) agreed: Index,
    /// The last call or upgrade; 0 without one.
    pub(crate) last_call: Index,
    /// The last check that has confirmed the replies of the nodes; 0 without one.
    pub(crate) confirmed: Index,
    /// How many checks have found the replies of some calls equal.
    pub(crate) check_count: u64,
    /// The last of those that the latest check covers.
    pub(crate) last_call_before_check: Index,
    /// The last call before the first check, which cannot compare their replies; 0 without one.
    pub(crate) last_call_without_replies: Index,
    replies: Replies,
}

/// For which of the calls after `agreed` the next check can compare the replies.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Replies {
    /// For none: it also covers replies from before the backup.
    BeforeFirstCheck,
    /// Only for those after the first check. The others wait for a check of the data.
    AfterFirstCheck,
    All,
}

/// A check that has found no difference.
pub(super) struct EndedCheck {
    pub(super) check: Index,
    pub(super) confirms_replies: bool,
    pub(super) has_equal_data: bool,
}

impl Comparisons {
    pub(super) fn after(backup: Index) -> Self {
        let replies = Replies::BeforeFirstCheck;
        Self {
            agreed: backup,
            last_call: 0,
            confirmed: 0,
            check_count: 0,
            last_call_before_check: 0,
            last_call_without_replies: 0,
            replies,
        }
    }

    /// Whether the playback has made all replies that the next check covers.
    pub(super) fn has_all_replies(&self) -> bool {
        self.replies != Replies::BeforeFirstCheck
    }

    /// The revision after which calls have run that no check has compared.
    pub(crate) fn uncompared_after(&self) -> Option<Index> {
        if self.last_call > self.agreed { Some(self.agreed) } else { None }
    }

    pub(super) fn note_call(&mut self, index: Index) {
        self.last_call = index;
    }

    pub(super) fn begin_check(&mut self) {
        self.last_call_before_check = self.last_call;
    }

    pub(super) fn end_check(&mut self, EndedCheck { check, confirms_replies, has_equal_data }: EndedCheck) {
        let has_equal_replies = confirms_replies && self.has_all_replies();
        if has_equal_replies && self.last_call_before_check > self.confirmed {
            self.check_count += 1;
        }
        if !self.has_all_replies() {
            self.last_call_without_replies = self.last_call_before_check;
        }
        if has_equal_data || (confirms_replies && self.replies == Replies::All) {
            self.agreed = check;
        }
        if confirms_replies {
            self.confirmed = check;
            let leaves_calls = self.last_call_before_check > self.agreed;
            self.replies = if leaves_calls { Replies::AfterFirstCheck } else { Replies::All };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is an entry after revision 10: `c` a call, and the others a whole check. That confirms the replies
    /// (`r`), finds the data equal (`d`), does both (`b`), or neither (`n`).
    #[test]
    fn the_replies_in_the_first_check_count_only_once_the_data_is_equal() {
        for (entries, uncompared_after, check_count) in [
            ("", None, 0),
            ("c", Some(10), 0),
            ("cr", Some(10), 0),
            ("crcr", Some(10), 1),
            ("crcrb", None, 1),
            ("cb", None, 0),
            ("rcr", None, 1),
            ("rcrc", Some(13), 1),
            ("rcn", Some(10), 0),
            ("rcd", None, 0),
        ] {
            let mut comparisons = Comparisons::after(10);
            for (index, letter) in (11..).zip(entries.chars()) {
                if letter == 'c' {
                    comparisons.note_call(index);
                    continue;
                }
                comparisons.begin_check();
                let confirms_replies = "rb".contains(letter);
                let has_equal_data = "db".contains(letter);
                comparisons.end_check(EndedCheck { check: index, confirms_replies, has_equal_data });
            }
            let found = (comparisons.uncompared_after(), comparisons.check_count);
            assert_eq!(found, (uncompared_after, check_count), "{entries}");
        }
    }
}
