//! The way to a moment: a backup, and the log after it.

use super::backup_file::{self, BackupFile};
use super::clock::Place;
use super::coverage::{Coverage, Inventory, Reading, Scope};
use super::error::{ArchiveError, Obstacle, OutOfReach, Unreadable, Warning};
use super::history::{Contents, History};
use super::moment::{Moment, Point, Revisions};
use super::progress::{Progress, Unwatched, Work};
use super::steps::Survey;
use crate::services::raft::Index;

pub(crate) struct Route {
    pub(crate) base: BackupFile,
    /// What was asked for. `None` stands for the last moment.
    pub(super) wanted: Option<Point>,
    pub(super) survey: Survey,
    pub(crate) warnings: Vec<Warning>,
}

/// What `backup verify` says.
pub struct Report {
    /// The first and the last of moments that can all be restored.
    pub spans: Vec<(Moment, Moment)>,
    pub gaps: Vec<Revisions>,
    pub damaged: Vec<Unreadable>,
    /// The ends of spans whose calls no check in the archive has compared.
    pub uncompared: Vec<Revisions>,
}

impl Route {
    pub(crate) fn target(&self) -> Moment {
        self.survey.reached
    }
}

impl History {
    /// The moment that an operator means, or by default the last one.
    ///
    /// # Errors
    /// If it cannot be restored. The error names the nearest moments that can.
    pub(crate) fn route(&self, wanted: Option<Point>, progress: &dyn Progress) -> Result<Route, ArchiveError> {
        let place = match wanted {
            None => Place::At(self.end()),
            Some(Point::Revision(revision)) => Place::At(revision),
            Some(Point::Date(until_ms)) => self.place_of(until_ms)?,
        };
        let revision = match place {
            Place::BeforeAll => return Err(self.out_of_reach(wanted, Obstacle::BeginsLater, None)),
            Place::At(revision) | Place::After(revision) => revision,
        };
        progress.begin(Work::Bytes(None));
        let coverage = Inventory::default().coverage(self, Scope::For(revision), Reading::Changed, progress)?;
        let (Some(base), Some(reach)) = (coverage.base_for(revision), coverage.reach()) else {
            let obstacle = coverage.damaged.first().cloned().map_or(Obstacle::BeginsLater, Obstacle::Unreadable);
            return Err(self.out_of_reach(wanted, obstacle, None));
        };
        let survey = self.survey(base.revision(), base.dates(), reach.min(revision));
        let reached = survey.reached;
        if let Some(file) = self.contradiction(base.revision(), reached.revision) {
            return Err(ArchiveError::Unreadable(file));
        }
        let obstacle = if place == Place::At(reached.revision) {
            if wanted.is_none() { self.later_backup(reached) } else { None }
        } else {
            survey.obstacle.clone().or_else(|| Some(self.obstacle_after(reached.revision, &coverage)))
        };
        if let Some(obstacle) = obstacle {
            return Err(self.out_of_reach(wanted, obstacle, Some(reached)));
        }
        let warnings = coverage.damaged.iter().cloned().map(Warning::Unreadable).collect();
        Ok(Route { base: base.clone(), wanted, survey, warnings })
    }

    /// Nothing says what a backup without a header has held. It may be the last moment, unless its name has an earlier
    /// time than a backup that can be read, or than the end of the log.
    fn later_backup(&self, last: Moment) -> Option<Obstacle> {
        let newest_path = &self.backups.last()?.path;
        let last_path = self.directory().join(backup_file::name_at(last.date_ms.unwrap_or(0)));
        let unreadable = self.unreadable.last().filter(|file| file.path > *newest_path && file.path >= last_path);
        unreadable.cloned().map(Obstacle::Unreadable)
    }

    /// Why the revision after this one cannot be restored.
    fn obstacle_after(&self, revision: Index, coverage: &Coverage) -> Obstacle {
        if revision >= self.end() {
            return Obstacle::EndsBefore;
        }
        let first = revision + 1;
        let mut holders = self.log_files.iter().filter(|file| file.contains(first));
        if let Some(unreadable) = holders.find_map(|file| self.log().check(*file, |_, _| {}).err()) {
            return unreadable.into();
        }
        let log_directory = self.log().directory;
        if let Some(backup) = coverage.damaged.iter().find(|file| !file.path.starts_with(&log_directory)) {
            return backup.clone().into();
        }
        let next_file = self.log_files.iter().map(|file| file.first).find(|next| *next > first);
        Obstacle::Missing(Revisions { first, last: next_file.map_or(self.end(), |next| next - 1) })
    }

    /// `before` is the last moment up to the wanted one that can be restored.
    pub(super) fn out_of_reach(
        &self,
        wanted: Option<Point>,
        obstacle: Obstacle,
        before: Option<Moment>,
    ) -> ArchiveError {
        let is_later = |backup: &&BackupFile| before.is_none_or(|before| backup.revision() > before.revision);
        let after = self.backups.iter().filter(is_later).find(|backup| backup.check(&Unwatched).is_ok());
        let after = after.map(|backup| self.dated_within(backup.moment()));
        ArchiveError::OutOfReach(Box::new(OutOfReach { directory: self.directory(), wanted, obstacle, before, after }))
    }

    /// Reads the files of all other histories of the archive, and lists the damaged ones.
    pub(crate) fn damage_elsewhere(&self, progress: &dyn Progress) -> Result<Vec<Unreadable>, ArchiveError> {
        let Contents { histories, without_header, .. } = self.archive.contents()?;
        let of_other_forks = without_header.into_iter().filter(|(fork, _)| *fork != self.id.fork);
        let mut damaged = Vec::from_iter(of_other_forks.map(|(_, file)| file));
        for other in histories.iter().filter(|other| other.id != self.id) {
            damaged.extend(Inventory::default().coverage(other, Scope::All, Reading::Changed, progress)?.damaged);
            damaged.extend(other.contradiction(0, other.end()));
        }
        Ok(damaged)
    }

    /// Reads every file, and lists what can be restored.
    pub(crate) fn verify(&self, progress: &dyn Progress) -> Result<Report, ArchiveError> {
        progress.begin(Work::Bytes(None));
        let coverage = Inventory::default().coverage(self, Scope::All, Reading::Changed, progress)?;
        let mut spans = Vec::new();
        let mut uncompared = Vec::new();
        for span in &coverage.spans {
            let (Some(first), Some(base)) = (coverage.base_for(span.first), coverage.base_for(span.last)) else {
                continue;
            };
            let survey = self.survey(base.revision(), base.dates(), span.last);
            spans.push((self.dated_within(first.moment()), self.dated_within(survey.reached)));
            let last = survey.reached.revision;
            uncompared.extend(survey.unchecked_after().map(|after| Revisions { first: after + 1, last }));
        }
        let mut damaged = [&self.unreadable[..], &coverage.damaged].concat();
        // Without the record, nothing would show that the last files are missing.
        damaged.extend(self.archive.record().err());
        damaged.extend(self.contradiction(0, self.end()));
        Ok(Report { spans, gaps: coverage.gaps, damaged, uncompared })
    }
}
