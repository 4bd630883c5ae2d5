//! The rules by which the entries of each version of `rsm` run.
//!
//! These cannot be translated into today's entries, because they depend on the state or on a user's method at that
//! entry. And archives and histories replay at any time, so they never go away.

/// The oldest version under which a leader writes commands. Every node of release 0.1.6 has it.
const OLDEST_WRITTEN: u32 = 7;

/// Whether a log with this version of `rsm` must be raised before it takes commands.
pub(crate) fn is_legacy(rsm_version: u32) -> bool {
    rsm_version < OLDEST_WRITTEN
}

/// The version of `rsm` of a recorded history. `None` if the file has to name it, as from format 4 on.
pub(crate) fn version_of_history(format: u32) -> Option<u32> {
    match format {
        // No timer holds the time back, or has to wait for its turn.
        ..3 => Some(3),
        // Only release 0.1.5 has written this format.
        3 => Some(6),
        _ => None,
    }
}

/// Each field is true today, and says what holds in its place in the versions before.
#[derive(Debug, PartialEq)]
pub(crate) struct ReplayRules {
    /// Replies enter a digest. Before, the checks of the log cover none of them.
    pub(crate) digests_replies: bool,
    /// A command that panics on a quorum is aborted. Before, a node exits at it: such a log records no results, so the
    /// release that wrote it may have acknowledged the command.
    pub(crate) aborts_panicked_commands: bool,
    /// A node exits at an entry with an unknown field or action. Before, it ignores the field or skips the entry.
    pub(crate) reads_entries_strictly: bool,

    /// The time that a command sees waits at the first timer that has not run. Before, it is log time.
    pub(crate) holds_command_time: bool,
    /// A timer can wait for a date. Before, it waits for the log time at which that date is expected.
    pub(crate) has_date_timers: bool,
    /// A timer that panics is kept as failed. Before, it is dropped.
    pub(crate) keeps_failed_timers: bool,
    /// If an operator skips an entry that would run a timer, the timer is dropped too. Before, it stays.
    pub(crate) drops_skipped_timers: bool,
    /// A panic counts against its caller first. Before, it counts against the method.
    pub(crate) counts_panics_by_source: bool,
    /// A service is in use from the start. Before, the first known commands tell which ones are.
    pub(crate) names_state_parts: bool,
    /// The rows of tables can be on disk. Before, tables are maps.
    pub(crate) has_stored_tables: bool,

    /// A command that is refused for the panics of its method leaves its idempotency key unused. Before, the refusal
    /// is the key's reply.
    pub(crate) frees_keys_of_refused_commands: bool,
    /// A command panics if it writes a row or sets a timer that cannot be read back. Before, that is stored.
    pub(crate) refuses_unreadable_writes: bool,
    /// Checks compare the changes to rows field by field. Before, the digest of the state has the totals of its tables.
    pub(crate) compares_changed_rows: bool,
    /// A timer that a timer sets for no later time is due now, behind all that are due. Before, it goes first.
    pub(crate) queues_backdated_timers_last: bool,

    /// Only the leader refuses a command for the size of replies or timers. Before, each node does, by its own sizes.
    pub(crate) leaves_sizes_to_leader: bool,
    /// An upgrade method that panics on a quorum is aborted. Before, a node exits at it.
    pub(crate) aborts_panicked_upgrades: bool,
    /// A timer that is set with `None` gets that. Before, it gets the default of its parameter.
    pub(crate) keeps_none_in_timers: bool,

    /// After a timer has panicked, the next ones of its method run under a savepoint. Before, each panic is aborted.
    pub(crate) undoes_repeated_timer_panics: bool,
    /// An `atomic` service undoes a command that returns `Err` through an alias of `Result`. Before, its changes stay.
    pub(crate) undoes_err_replies: bool,
}

/// The rules of the versions from 1 to [`OLDEST_WRITTEN`]. Each command looks its own up, so they are made only once.
static BY_VERSION: [ReplayRules; OLDEST_WRITTEN as usize] = [
    ReplayRules::new(1),
    ReplayRules::new(2),
    ReplayRules::new(3),
    ReplayRules::new(4),
    ReplayRules::new(5),
    ReplayRules::new(6),
    ReplayRules::new(7),
];

impl ReplayRules {
    pub(crate) const TODAY: &Self = &Self::new(OLDEST_WRITTEN);

    pub(crate) fn of(rsm_version: u32) -> &'static Self {
        &BY_VERSION[rsm_version.clamp(1, OLDEST_WRITTEN) as usize - 1]
    }

    const fn new(version: u32) -> Self {
        Self {
            digests_replies: version >= 2,
            aborts_panicked_commands: version >= 2,
            reads_entries_strictly: version >= 2,

            holds_command_time: version >= 4,
            has_date_timers: version >= 4,
            keeps_failed_timers: version >= 4,
            drops_skipped_timers: version >= 4,
            counts_panics_by_source: version >= 4,
            names_state_parts: version >= 4,
            has_stored_tables: version >= 4,

            frees_keys_of_refused_commands: version >= 5,
            refuses_unreadable_writes: version >= 5,
            compares_changed_rows: version >= 5,
            queues_backdated_timers_last: version >= 5,

            leaves_sizes_to_leader: version >= 6,
            aborts_panicked_upgrades: version >= 6,
            keeps_none_in_timers: version >= 6,

            undoes_repeated_timer_panics: version >= 7,
            undoes_err_replies: version >= 7,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_legacy_version_has_other_rules_than_today() {
        for version in [0, 1, 2, 3, 4, 5, 6, 7, 8, u32::MAX] {
            assert_eq!(ReplayRules::of(version) != ReplayRules::TODAY, is_legacy(version), "{version}");
        }
    }
}
