//! The errors and warnings of an archive, with the options that help.

use crate::archive::error::{ArchiveError, OutOfReach, Summary, Warning};
use crate::archive::moment::HistoryId;
use crate::archive::rerun::RerunError;
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::rsm::playback::PlaybackError;

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        let advice = match &error {
            ArchiveError::NoBackup(_) => {
                " of `backup --keep` or `backup --follow`: name their directory, or a backup".to_owned()
            }
            ArchiveError::NoLog(_) => ": `backup --follow` saves one".to_owned(),
            ArchiveError::WhichHistory { histories, .. } => {
                let has_forks = histories.iter().any(|summary| summary.id.fork > 0);
                let line = |summary: &Summary| format!("\n  {}: {summary}", options(summary.id, has_forks));
                format!(". Name one of these:{}", histories.iter().map(line).collect::<String>())
            }
            ArchiveError::TwoReadings { .. } => ": give a revision, which `log` shows".to_owned(),
            ArchiveError::OutOfReach(out_of_reach) => return with_nearest(out_of_reach),
            ArchiveError::OtherResults(mismatch) if mismatch.in_force.contains(&mismatch.own_binary) => format!(
                ". This binary was in force there, so either a command is not deterministic, or the backup and the log \
                 are of two histories. They agree up to revision {}",
                mismatch.agreed
            ),
            ArchiveError::OtherResults(mismatch) => format!(
                ". Use the release that has written the log, or accept other results with `restore --rerun`. This \
                 binary agrees with the log up to revision {}",
                mismatch.agreed
            ),
            ArchiveError::Unproven { mismatch, .. } => format!(
                ". A later call may be the cause. Use the release that has written the log, go back to the last agreed \
                 moment with --until {}, or add --accept-unproven",
                mismatch.agreed
            ),
            ArchiveError::BackupDiffers { .. } => ". It may be of a node with wrong data. Restores begin with the \
                newest backup, so move it away and take another"
                .to_owned(),
            ArchiveError::Playback(PlaybackError::Panicked { .. }) => ". Skip it too, or correct its method".to_owned(),
            ArchiveError::Read { .. }
            | ArchiveError::Write { .. }
            | ArchiveError::Unreadable(_)
            | ArchiveError::Interrupted(_)
            | ArchiveError::State { .. }
            | ArchiveError::Playback(_) => String::new(),
        };
        Self::new(format!("{error}{advice}"))
    }
}

impl From<RerunError> for Failure {
    fn from(error: RerunError) -> Self {
        match error {
            RerunError::Archive(error) => error.into(),
            RerunError::AfterTarget { .. } => Self::usage(error),
            RerunError::NoBase(_) => Self::new(error),
            RerunError::Gap { .. } => Self::new(format!("{error}: give that to --until")),
            RerunError::NoCall(_) | RerunError::OtherDate { .. } => {
                Self::usage(format!("--skip: {error}: is the list of this archive?"))
            }
        }
    }
}

fn with_nearest(out_of_reach: &OutOfReach) -> Failure {
    let moments = [out_of_reach.before, out_of_reach.after];
    let nearest = match moments {
        [Some(before), Some(after)] => format!("The nearest moments are {before} and {after}: give one to --until"),
        [Some(only), None] | [None, Some(only)] => {
            format!("The nearest moment is {only}: use --until {}", only.revision)
        }
        [None, None] => "No moment can be restored".to_owned(),
    };
    let revisions: Vec<_> = moments.into_iter().flatten().map(|moment| moment.revision).collect();
    Failure::new(format!("{out_of_reach}. {nearest}")).with("nearest", revisions)
}

/// The options that name a history.
fn options(id: HistoryId, has_forks: bool) -> String {
    let Some(cluster_id) = id.cluster_id else { return "the name of its file".to_owned() };
    let fork = if has_forks { format!(" --from-fork {}", id.fork) } else { String::new() };
    format!("--from-cluster {cluster_id}{fork}")
}

pub(in crate::cli) fn warn(warnings: &[Warning]) {
    for warning in warnings {
        match warning {
            Warning::OtherHistory(summary) => {
                note(format_args!("warning: {warning}. If you mean that one, use {}", options(summary.id, true)));
            }
            _ => note(format_args!("warning: {warning}")),
        }
    }
}
