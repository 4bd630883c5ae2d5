//! Which commands every voter understands. During a rolling upgrade, a command that an older version could not apply
//! must not get into the log.

use std::time::Duration;

use tokio::time::timeout_at;

use crate::rsm::log::entry::Action;
use crate::rsm::log::known_commands::Inquiries;
use crate::rsm::{DynRsm, deadline_within};
use crate::rules;
use crate::rules::calls::entry_id;
use crate::services::raft::NodeReport;
use crate::services::rsm::ReplyErr;

/// How long a command waits while the leader finds out whether all members know it. That includes a version's rise.
const ASKING_WAIT_MAX: Duration = Duration::from_secs(3);

const UPGRADE_THE_REST: &str = "upgrade the remaining nodes, and end any `--hold-version`";

impl DynRsm {
    /// Refuses a command with a variant that needs a later version of its service. Some voter may not know it.
    pub(super) async fn check_version_is_in_force(&self, command: &str) -> Result<(), ReplyErr> {
        let check = || {
            let versions = self.status.versions();
            (self.machine_type.check_command_version)(command, &|service| versions.get(service))
        };
        if rules::versions::variant_may_enter_log(check().is_ok()) {
            return Ok(());
        }
        // This node may be a follower, or may not have applied the entry that has raised the version.
        self.confirm_read().await?;
        check().map_err(|refusal| ReplyErr::NotYetKnown(refusal.0))
    }

    /// Refuses a command whose method `name` some voter may not know. Applying it would stop that voter. In a new
    /// cluster, this first commits the entry that lists the known commands.
    pub(super) async fn check_every_voter_knows(&self, name: &str) -> Result<(), ReplyErr> {
        let commands = &self.handles.commands;
        // `None` means that this node has not applied any entry that lists commands.
        let mut is_known = commands.has(name);
        if is_known.is_none() {
            Box::pin(self.name_first_commands()).await?;
            is_known = commands.has(name);
        }
        // The last member may have been upgraded a moment ago.
        if is_known == Some(false) && self.raft.is_leader() {
            let _ = Box::pin(timeout_at(deadline_within(ASKING_WAIT_MAX), commands.inquiries().ask())).await;
            is_known = commands.has(name);
        }
        // A state machine that lists no commands decides itself which ones it understands.
        if rules::versions::method_may_enter_log(is_known.unwrap_or(true)) {
            return Ok(());
        }
        Err(ReplyErr::NotYetKnown(format!("not every voter knows `{name}` yet: {UPGRADE_THE_REST}")))
    }

    /// Refuses a command with a variant that some voter may not know, although no mark says so.
    pub(super) async fn check_every_voter_reads(&self, command: &str) -> Result<(), ReplyErr> {
        let commands = &self.handles.commands;
        let variants = (self.machine_type.variants_in)(command)?;
        let first_unknown = || variants.iter().find(|name| commands.has(name) == Some(false));
        // The last member may have been upgraded a moment ago.
        if first_unknown().is_some() && self.raft.is_leader() {
            let _ = timeout_at(deadline_within(ASKING_WAIT_MAX), commands.inquiries().ask()).await;
        }
        let Some(name) = rules::versions::variant_that_must_wait(first_unknown()) else { return Ok(()) };
        Err(ReplyErr::NotYetKnown(format!("not every voter knows the variant `{name}` yet: {UPGRADE_THE_REST}")))
    }

    /// The variants of this binary, as the log is to list them.
    pub(crate) fn variants_to_list(&self) -> Vec<&str> {
        self.reporter.variants.names()
    }

    /// Whether a member reports the same variants as this binary has.
    pub(crate) fn has_same_variants(&self, report: &NodeReport) -> bool {
        report.variants == self.reporter.variants.checksum()
    }

    /// Commits the cluster's first list of known commands: all those of this binary. The other nodes are not asked,
    /// since those of a new cluster run the same version. Does nothing if the log has a list already, or if the state
    /// machine lists no commands.
    ///
    /// This is called before a user's command is submitted, as long as this node has applied no list. The monitor also
    /// calls it before it extends the list.
    ///
    /// # Errors
    /// If this node does not lead, or a step takes too long. The list may still be committed. The user's command has
    /// not been proposed, so it has no effect and can safely be sent again.
    pub(crate) async fn name_first_commands(&self) -> Result<(), ReplyErr> {
        let mut names = (self.machine_type.command_names)();
        if names.is_empty() {
            return Ok(());
        }
        // A new cluster first needs the entry with its versions, which this writes if necessary.
        self.wait_until_begun().await?;
        // The log may have a list that this node has not applied yet, as after a start. `confirm_read` waits until it
        // has applied all that is committed.
        self.confirm_read().await?;
        if self.handles.commands.are_named() {
            return Ok(());
        }
        names.extend(self.variants_to_list());
        // `know_commands` commits the list. Its error may say "submitted", which the user would take to be about their
        // command, so `not_submitted` clears that flag.
        self.know_commands(&names).await.map_err(ReplyErr::not_submitted)
    }

    /// Whether the log says that every voter understands these commands.
    pub(crate) fn has_known_commands(&self, names: &[&str]) -> bool {
        self.handles.commands.has_all(names)
    }

    /// The requests of commands that wait until the members were asked which ones they know.
    pub(crate) fn command_inquiries(&self) -> &Inquiries {
        self.handles.commands.inquiries()
    }

    /// Whether each service has the newest version of this binary.
    pub(crate) fn has_newest_services(&self) -> bool {
        self.status.has_newest_services()
    }

    /// Whether an upgrade method of this binary has panicked, so that no version rises.
    pub(crate) fn has_failed_upgrade(&self) -> bool {
        self.status.summary().state.failed_upgrade.as_ref().is_some_and(|failed| failed.has_binary(self.status.binary))
    }

    /// Records in the log that every voter understands these commands.
    pub(crate) async fn know_commands(&self, names: &[&str]) -> Result<(), ReplyErr> {
        let names = names.iter().copied().map(str::to_owned).collect();
        self.submit_action(entry_id(), None, Action::KnowCommands(names)).await?;
        Ok(())
    }

    /// How much time has passed on the clock of this leader since the last applied entry. It would be lost with the
    /// leader.
    pub(crate) fn time_since_last_entry(&self) -> Option<Duration> {
        let recorded = Duration::from_millis(self.handles.clock.applied_ms());
        Some(self.log_time()?.saturating_sub(recorded))
    }

    /// Appends an entry that only records the current time.
    pub(crate) async fn append_time_entry(&self) -> Result<(), ReplyErr> {
        self.know_commands(&[]).await
    }
}
