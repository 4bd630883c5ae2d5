//! Builds the state of a past moment, and holds it against the checks in the log.

use std::io::{self, Read};

use super::backup_file::BackupFile;
use super::error::{ArchiveError, Mismatch, Obstacle, Unreadable, Warning};
use super::history::History;
use super::moment::Moment;
use super::progress::{Counted, Progress, Work};
use super::route::Route;
use super::steps::Steps;
use crate::backup::{BackupError, Framed, Reader};
use crate::rsm::Use;
use crate::rsm::playback::{Mode, Playback, PlaybackError};
use crate::rules;
use crate::services::backup::BackupHeader;
use crate::services::raft::Index;

/// What to do if the check that covers the target differs, and also covers later calls.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum IfUnproven {
    #[default]
    Fail,
    Accept,
}

/// The state of a moment.
pub(crate) struct Past {
    pub(crate) playback: Playback,
    pub(crate) moment: Moment,
    /// That of the backup with which the playback began.
    pub(super) header: BackupHeader,
    pub(crate) warnings: Vec<Warning>,
}

impl Past {
    /// The bytes of a backup of this moment, for a new cluster.
    pub(crate) fn into_backup(mut self) -> io::Result<impl Read + Send> {
        self.playback.forget_row_changes();
        self.into_backup_of_history()
    }

    /// Fails if a new cluster could not begin with this state. It is the check of a restore, without its files.
    pub(crate) fn check_restorable(self) -> Result<(), BackupError> {
        let machine_type = self.playback.machine_type();
        let mut backup = Reader::open(self.into_backup().map_err(BackupError::State)?)?;
        machine_type.check_for(Use::Restore, &mut backup).map_err(BackupError::State)?;
        backup.finish().map(drop)
    }

    /// The bytes of a backup for a playback that goes on in this history.
    pub(super) fn into_backup_of_history(self) -> io::Result<impl Read + Send> {
        let Self { playback, moment, header, .. } = self;
        let time_ms = moment.date_ms.unwrap_or(header.time_ms);
        let header = BackupHeader { revision: playback.revision(), term: playback.term(), time_ms, ..header };
        Framed::new(&header, playback.into_snapshot())
    }
}

/// Restores a backup to a playback, and verifies all of its checksums. `name` is what errors call it.
pub(crate) fn load(
    playback: &mut Playback,
    name: &str,
    mut backup: Reader<impl Read>,
    bytes: Option<u64>,
    progress: &dyn Progress,
) -> Result<(), ArchiveError> {
    let BackupHeader { revision, term, .. } = *backup.header();
    progress.begin(Work::Bytes(bytes));
    let restored = playback.restore(revision, term, Counted(&mut backup, progress));
    // Damage comes first, since it has probably caused any other error.
    backup.finish().map_err(|error| Unreadable::damaged(name.as_ref(), error))?;
    restored.map_err(|error| ArchiveError::State { name: name.to_owned(), error })
}

pub(super) fn load_file(
    playback: &mut Playback,
    backup: &BackupFile,
    progress: &dyn Progress,
) -> Result<(), ArchiveError> {
    load(playback, &backup.path.display().to_string(), backup.open()?, Some(backup.bytes), progress)
}

/// Applies the entries up to `last`, and compares the results with the checks among them.
fn play(steps: &mut Steps<'_>, last: Index, playback: &mut Playback) -> Result<(), ArchiveError> {
    while let Some((step, _)) = steps.next_up_to(last)? {
        playback.apply(step, Mode::Compare)?;
    }
    Ok(())
}

/// Adds to the error of a playback how far it has agreed, and which binary it should have had.
pub(super) fn blame_binary(error: ArchiveError, playback: &Playback) -> ArchiveError {
    match error {
        ArchiveError::Playback(error) if !matches!(error, PlaybackError::Disk(_)) => {
            ArchiveError::OtherResults(Box::new(Mismatch {
                error,
                agreed: playback.comparisons().agreed,
                own_binary: playback.binary(),
                in_force: playback.binaries_in_force(),
            }))
        }
        error => error,
    }
}

impl Route {
    /// The revision of the call that has caused this error, if it may have panicked on the nodes too.
    pub(super) fn undecided_panic(&self, error: &ArchiveError) -> Option<Index> {
        match error {
            ArchiveError::Playback(PlaybackError::Panicked { revision, .. }) if *revision > self.survey.passed => {
                Some(*revision)
            }
            _ => None,
        }
    }
}

impl History {
    /// Follows a route. Fails if this binary has other results than the cluster had.
    pub(crate) fn restore(
        &self,
        route: &Route,
        mut playback: Playback,
        if_unproven: IfUnproven,
        progress: &dyn Progress,
    ) -> Result<Past, ArchiveError> {
        let mut warnings = Vec::new();
        let mut target = route.target().revision;
        load_file(&mut playback, &route.base, progress)?;
        let mut steps = self.steps(&route.survey, progress);
        if let Err(error) = play(&mut steps, target, &mut playback) {
            let Some(panic) = route.undecided_panic(&error) else { return Err(blame_binary(error, &playback)) };
            target = panic - 1;
            if route.wanted.is_some() {
                let before = Moment { revision: target, date_ms: None };
                return Err(self.out_of_reach(route.wanted, Obstacle::Panics(panic), Some(before)));
            }
            warnings.push(Warning::StoppedBeforePanic(panic));
            warnings.extend(playback.comparisons().uncompared_after().map(Warning::Uncompared));
        } else {
            warnings.extend(prove(route, &mut steps, &mut playback, if_unproven)?);
        }
        // The playback has gone past the target, or a panic has left it half changed.
        if steps.moment.revision != target {
            load_file(&mut playback, &route.base, progress)?;
            steps = self.steps(&route.survey, progress);
            play(&mut steps, target, &mut playback).map_err(|error| blame_binary(error, &playback))?;
        }
        Ok(Past { playback, moment: steps.moment, header: route.base.header.clone(), warnings })
    }
}

/// Plays on from the target to the check that covers it, so that neither a wrong release nor the files of two histories
/// can invent the last calls. Returns a warning if calls stay uncompared.
fn prove(
    route: &Route,
    steps: &mut Steps<'_>,
    playback: &mut Playback,
    if_unproven: IfUnproven,
) -> Result<Option<Warning>, ArchiveError> {
    let target = steps.moment.revision;
    let last_call = playback.comparisons().last_call;
    let is_in_force = playback.is_in_force();
    let end = rules::archive::proof_may_end_at(target, route.survey.end);
    let mut played = Ok(());
    while played.is_ok() && playback.comparisons().agreed < last_call && steps.moment.revision < end {
        played = play(steps, steps.moment.revision + 1, playback);
    }
    let comparisons = playback.comparisons();
    if let Err(error) = played
        && route.undecided_panic(&error).is_none()
    {
        let is_at_check = matches!(error, ArchiveError::Playback(PlaybackError::Differs(_)));
        let may_be_later_call = !is_at_check || comparisons.last_call_before_check > target;
        match blame_binary(error, playback) {
            ArchiveError::OtherResults(_) if may_be_later_call && if_unproven == IfUnproven::Accept => {}
            ArchiveError::OtherResults(mismatch) if may_be_later_call => {
                return Err(ArchiveError::Unproven { target, mismatch });
            }
            error => return Err(error),
        }
    }
    if rules::archive::is_trusted_without_check(is_in_force) {
        return Ok(route.survey.unchecked_after().map(Warning::Uncompared));
    }
    // Equal data at the first check does not show that the way there was the same.
    if route.base.revision() < last_call && last_call < comparisons.last_call_without_replies {
        return Ok(Some(Warning::Uncompared(route.base.revision())));
    }
    Ok(if comparisons.agreed < last_call { Some(Warning::Uncompared(comparisons.agreed)) } else { None })
}
