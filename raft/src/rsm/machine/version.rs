//! The versions in a log, and the rules that depend on Traitwire's own.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The name of Traitwire's own version, which covers everything below the services: entries, snapshots, sessions,
/// limits and memberships.
pub const MACHINERY: &str = "rsm";

/// Each table of an initial state has a version too, such as `table:jobs.open`: 1 as a map, and 2 on disk.
pub(crate) const TABLE: &str = "table:";

/// Whether the name of a version is that of a service, and not Traitwire's own or that of a table.
pub(crate) fn is_service(name: &str) -> bool {
    name != MACHINERY && !name.starts_with(TABLE)
}

/// The version of each service, by its name. It is a part of the replicated state, and 1 for a name that is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, u32>", into = "BTreeMap<String, u32>")]
pub(crate) struct Versions(Arc<BTreeMap<String, u32>>);

impl From<BTreeMap<String, u32>> for Versions {
    fn from(mut versions: BTreeMap<String, u32>) -> Self {
        versions.retain(|_, version| *version != 1);
        Self(Arc::new(versions))
    }
}

impl From<Versions> for BTreeMap<String, u32> {
    fn from(versions: Versions) -> Self {
        Arc::unwrap_or_clone(versions.0)
    }
}

impl Versions {
    pub(crate) fn get(&self, name: &str) -> u32 {
        self.0.get(name).copied().unwrap_or(1)
    }

    /// The services whose version is above 1.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, u32)> {
        self.0.iter().map(|(name, version)| (name.as_str(), *version))
    }

    pub(crate) fn set(&mut self, name: &str, version: u32) {
        Arc::make_mut(&mut self.0).insert(name.to_owned(), version);
    }

    /// Whether everything has version 1, as in a log that has not begun, or one of the first release.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a member may run the first release, which reads only JSON states and the CRC-32 as the digest.
    pub(crate) fn needs_first_formats(&self) -> bool {
        self.is_empty()
    }

    /// Traitwire's own version.
    pub(crate) fn rsm(&self) -> RsmVersion {
        RsmVersion(self.get(MACHINERY))
    }
}

/// Traitwire's own version in a log. A rule that changes a result or a stored format applies only once all members have
/// it, or old and new nodes would disagree. Each such rule has a predicate here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RsmVersion(pub(crate) u32);

impl RsmVersion {
    /// The version of a new cluster.
    pub(crate) const NEWEST: Self = Self(7);
}

/// The rules of version 2.
impl RsmVersion {
    /// The nodes compare their replies and their states.
    pub(crate) fn checks_consistency(self) -> bool {
        self.0 >= 2
    }

    /// A command that panics on a quorum is aborted. Without this, each node exits at it.
    pub(crate) fn aborts_panicked_commands(self) -> bool {
        self.0 >= 2
    }

    /// A node exits at an entry with an unknown field or action. Without this, it ignores the field or skips the entry,
    /// as the first release does.
    pub(crate) fn reads_entries_strictly(self) -> bool {
        self.0 >= 2
    }
}

/// The rules of version 3.
impl RsmVersion {
    /// An entry may name its caller, and carry the leader's date.
    pub(crate) fn stamps_callers_and_dates(self) -> bool {
        self.0 >= 3
    }

    /// The leader writes entries that run timers.
    pub(crate) fn runs_timers(self) -> bool {
        self.0 >= 3
    }

    /// Snapshots hold the latest events.
    pub(crate) fn saves_events(self) -> bool {
        self.0 >= 3
    }
}

/// The rules of version 4.
impl RsmVersion {
    /// The time that a command sees waits at the first timer that has not run.
    pub(crate) fn holds_command_time(self) -> bool {
        self.0 >= 4
    }

    /// A timer may wait for a date instead of a log time.
    pub(crate) fn has_date_timers(self) -> bool {
        self.0 >= 4
    }

    /// A timer that panics is kept, and runs again after an upgrade or at an operator's request.
    pub(crate) fn keeps_failed_timers(self) -> bool {
        self.0 >= 4
    }

    /// If an operator skips an entry that would run a timer, the timer is dropped too.
    pub(crate) fn drops_skipped_timers(self) -> bool {
        self.0 >= 4
    }

    /// A panic counts against its caller first, so that one caller cannot block a method for all.
    pub(crate) fn counts_panics_by_source(self) -> bool {
        self.0 >= 4
    }

    /// The header of a snapshot has format 4, and names the service of each part of the state.
    pub(crate) fn names_state_parts(self) -> bool {
        self.0 >= 4
    }

    /// The rows of tables may be on disk.
    pub(crate) fn has_stored_tables(self) -> bool {
        self.0 >= 4
    }

    /// The entry that bootstraps a cluster holds its initial state.
    pub(crate) fn logs_initial_state(self) -> bool {
        self.0 >= 4
    }

    /// The leader drops the stored replies of idle sessions.
    pub(crate) fn expires_replies(self) -> bool {
        self.0 >= 4
    }

    /// Commands may have idempotency keys.
    pub(crate) fn keeps_idempotency_keys(self) -> bool {
        self.0 >= 4
    }

    /// An operator can have the failed timers retried, and the date reset.
    pub(crate) fn takes_operator_decisions(self) -> bool {
        self.0 >= 4
    }
}

/// The rules of version 5.
impl RsmVersion {
    /// The fingerprint of a new idempotency key leaves out what the method ignores.
    pub(crate) fn compares_received_arguments(self) -> bool {
        self.0 >= 5
    }

    /// The log says how much memory idempotency keys, stored replies and timers may take, and each node enforces that
    /// while it applies a command.
    pub(crate) fn has_limits_in_log(self) -> bool {
        self.0 >= 5
    }

    /// A command that is refused for the panics of its method leaves its idempotency key unused, so a retry can run.
    pub(crate) fn frees_keys_of_refused_commands(self) -> bool {
        self.0 >= 5
    }

    /// A checkpoint lists the gaps of its tables: the key ranges whose rows were all removed.
    pub(crate) fn saves_gaps(self) -> bool {
        self.0 >= 5
    }

    /// Snapshots hold the date of each event.
    pub(crate) fn saves_event_dates(self) -> bool {
        self.0 >= 5
    }

    /// The files of tables hold large values in chunks.
    pub(crate) fn splits_large_values(self) -> bool {
        self.0 >= 5
    }

    /// A command panics if it writes a row or sets a timer that cannot be read back.
    pub(crate) fn refuses_unreadable_writes(self) -> bool {
        self.0 >= 5
    }

    /// Checks compare the changes to rows field by field, in place of one sum over the values of all tables.
    pub(crate) fn compares_changed_rows(self) -> bool {
        self.0 >= 5
    }

    /// A snapshot says how many of its rows the binary cannot decode.
    pub(crate) fn counts_unreadable_rows(self) -> bool {
        self.0 >= 5
    }

    /// A timer that sets one which is not later than itself makes that one due now, behind all that are due.
    pub(crate) fn queues_backdated_timers_last(self) -> bool {
        self.0 >= 5
    }
}

/// The rules of version 6.
impl RsmVersion {
    /// Only the leader refuses a command for the size of replies or timers, before the log. Those sizes belong to the
    /// binary.
    pub(crate) fn leaves_sizes_to_leader(self) -> bool {
        self.0 >= 6
    }

    /// An upgrade method that panics on a quorum is aborted. Without this, each node exits at it.
    pub(crate) fn aborts_panicked_upgrades(self) -> bool {
        self.0 >= 6
    }

    /// A timer that is set with `None` gets that, and not the default of its parameter.
    pub(crate) fn keeps_none_in_timers(self) -> bool {
        self.0 >= 6
    }

    /// The result of a check can uphold the nodes in force against a quorum.
    pub(crate) fn upholds_nodes_in_force(self) -> bool {
        self.0 >= 6
    }

    /// The log lists the variants of arguments that every voter knows, beside the commands.
    pub(crate) fn lists_variants(self) -> bool {
        self.0 >= 6
    }

    /// An operator can pause a command.
    pub(crate) fn pauses_commands(self) -> bool {
        self.0 >= 6
    }

    /// Every leader compares the states as soon as a member asks for that.
    pub(crate) fn compares_states_on_request(self) -> bool {
        self.0 >= 6
    }
}

/// The rules of version 7.
impl RsmVersion {
    /// An entry names the binaries in force.
    pub(crate) fn names_binaries_in_force(self) -> bool {
        self.0 >= 7
    }

    /// Each decision has a nonce, and a snapshot names the last nonce before it.
    pub(crate) fn has_nonces(self) -> bool {
        self.0 >= 7
    }

    /// An operator can pause timers, and many methods in one entry, which names the operator.
    pub(crate) fn pauses_timers(self) -> bool {
        self.0 >= 7
    }

    /// A leader runs tasks, and writes the ends of their attempts to the log.
    pub(crate) fn runs_tasks(self) -> bool {
        self.0 >= 7
    }

    /// After a timer has panicked, the next ones of its method run under a savepoint.
    pub(crate) fn undoes_repeated_timer_panics(self) -> bool {
        self.0 >= 7
    }

    /// An `atomic` service also undoes a command that returns `Err` through an alias of `Result`.
    pub(crate) fn undoes_err_replies(self) -> bool {
        self.0 >= 7
    }
}
