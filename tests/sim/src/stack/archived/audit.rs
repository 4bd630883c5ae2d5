//! Holds the archive against the model.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use traitwire_raft::archive::choice::Wanted;
use traitwire_raft::archive::error::{ArchiveError, Obstacle, Warning};
use traitwire_raft::archive::history::{Archive, History};
use traitwire_raft::archive::moment::{Point, Revisions};
use traitwire_raft_core::services::raft::Index;

use super::link::Claim;
use super::model::{self, Ack};
use super::scene::{DIRECTORY, Scene, seconds};
use super::tally::{Release, Restored};
use crate::violation::{Rule, Violation, ensure};

/// How long a healthy cluster and archiver may take until a report says that the archive is current.
const CLAIM_TIME_MAX: Duration = Duration::from_secs(40);

/// How many random moments of each span are restored.
const SAMPLES: usize = 2;

/// Dates of calls that are closer than this to a time may lie on either side of it.
const DATE_TOLERANCE_MS: u64 = 1_100;

fn broken(what: String) -> Violation {
    Violation::new(Rule::Archive, what)
}

fn histories(archive: &Archive) -> Result<Vec<History>, Violation> {
    archive.histories().map_err(|error| broken(error.to_string()))
}

fn wanted(history: &History, until: Option<Point>) -> Wanted {
    Wanted { cluster_id: history.id.cluster_id, fork: Some(history.id.fork), until }
}

/// Fails unless some cluster has had this state at this revision.
pub(super) fn check_state(restored: &Restored) -> Result<(), Violation> {
    model::with(|model| {
        model.restore_count += 1;
        let is_known = model.timelines().any(|timeline| timeline.sum_at(restored.moment.revision) == restored.sum);
        ensure(is_known, Rule::Archive, || format!("no cluster has had {restored:?}"))
    })
}

/// Whether this is a state of the cluster that runs now, with all calls that it had acknowledged before a time.
fn has_calls_before(restored: &Restored, time: Instant) -> bool {
    let revision = restored.moment.revision;
    model::with(|model| {
        model.current.sum_at(revision) == restored.sum && model.current.acknowledged_before(time) <= revision
    })
}

impl Scene {
    /// Restores by the newest release, or else by one of those before, as the errors tell an operator to.
    fn restore(&self, archive: &Archive, wanted: Wanted) -> Result<Restored, ArchiveError> {
        let mut result = self.release().restore(archive, wanted);
        for release in self.rolled_out.iter().rev().skip(1) {
            let is_doubtful = match &result {
                Ok(restored) => restored.warnings.iter().any(|warning| matches!(warning, Warning::Uncompared(_))),
                Err(error) => matches!(error, ArchiveError::OtherResults(_) | ArchiveError::Unproven { .. }),
            };
            let is_right = result.as_ref().is_ok_and(|restored| check_state(restored).is_ok());
            if is_doubtful && !is_right {
                result = release.restore(archive, wanted);
            }
        }
        result
    }

    /// Fails unless some history restores a point with all calls that were acknowledged before a time.
    fn check_restores(&self, archive: &Archive, until: Option<Point>, time: Instant) -> Result<(), String> {
        let mut results = Vec::new();
        for history in archive.histories().map_err(|error| error.to_string())?.iter().rev() {
            match self.restore(archive, wanted(history, until)) {
                Ok(restored) if has_calls_before(&restored, time) => {
                    return check_state(&restored).map_err(|it| it.what);
                }
                // The batch with the abort is yet to come.
                Err(ArchiveError::OutOfReach(error)) if matches!(error.obstacle, Obstacle::Panics(_)) => {
                    return self.check_restores(archive, error.before.map(|it| Point::Revision(it.revision)), time);
                }
                result => results.push(result),
            }
        }
        let needed = model::with(|model| model.current.acknowledged_before(time));
        Err(format!("the calls up to revision {needed} are not restored: {results:?}"))
    }

    /// Checks the reports that the archiver has sent since the last look.
    pub(super) fn check_claims(&mut self) -> Result<(), Violation> {
        let claims = std::mem::take(&mut self.links.traffic.lock().claims);
        if self.has_rot {
            return Ok(());
        }
        for Claim { reach, at, files } in claims {
            let archive = Archive::new(Arc::new(files), Path::new(DIRECTORY));
            // The age is rounded down.
            let time = at - Duration::from_millis(reach.age_ms + 1);
            let checked = self.check_restores(&archive, Some(Point::Revision(reach.revision)), time);
            checked.map_err(|what| broken(format!("a report claims {reach:?}, but {what}")))?;
        }
        Ok(())
    }

    pub(super) fn check_exit(&self, signalled_at: Instant) -> Result<(), Violation> {
        let checked = self.check_restores(&self.archive(), None, signalled_at);
        checked.map_err(|what| broken(format!("the archiver has exited with 0, but {what}")))
    }

    /// Waits until the archiver reports that it has the calls up to now.
    pub(super) async fn await_claim(&mut self) -> Result<(), Violation> {
        let began = Instant::now();
        self.links.traffic.lock().last_report.reach = None;
        loop {
            self.pass(seconds(1)).await?;
            let report = self.links.traffic.lock().last_report.clone();
            // The report is at most a second old.
            if report.reach.is_some_and(|reach| Duration::from_millis(reach.age_ms) + seconds(1) < began.elapsed()) {
                return Ok(());
            }
            ensure(began.elapsed() < CLAIM_TIME_MAX, Rule::Archive, || {
                format!("the archive stays behind: {report:?}")
            })?;
        }
    }

    /// Lets time pass. Meanwhile the files must have each call that was acknowledged `lag_max` before.
    pub(super) async fn pass_with_lag(&mut self, time: Duration, lag_max: Duration) -> Result<(), Violation> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.pass(seconds(1) / 4).await?;
            let needed = model::with(|model| model.current.acknowledged_before(Instant::now() - lag_max));
            let cluster_id =
                self.world.nodes().find_map(|node| node.raft().membership().borrow().membership.cluster_id);
            let history = histories(&self.archive())?.into_iter().rfind(|history| history.id.cluster_id == cluster_id);
            let saved = history.map_or(0, |history| history.end());
            ensure(saved >= needed, Rule::Archive, || format!("revision {needed} is not saved after {lag_max:?}"))?;
        }
        Ok(())
    }

    /// Checks all that `verify` claims, and that no restore succeeds with a wrong state.
    pub(super) fn audit(&mut self) -> Result<(), Violation> {
        let archive = self.archive();
        for history in histories(&archive)? {
            let report = history.verify_unwatched().map_err(|error| broken(error.to_string()))?;
            let spans =
                report.spans.iter().map(|(first, last)| Revisions { first: first.revision, last: last.revision });
            let spans: Vec<_> = spans.collect();
            for span in spans.iter().copied() {
                let samples: Vec<_> = (0..SAMPLES).map(|_| self.random.u64(span.first..=span.last)).collect();
                for revision in samples.into_iter().chain([span.last]) {
                    self.check_revision(&archive, &history, revision)?;
                }
            }
            for gap in &report.gaps {
                let restored = self.restore(&archive, wanted(&history, Some(Point::Revision(gap.first))));
                ensure(restored.is_err(), Rule::Archive, || format!("a gap is restored: {restored:?}"))?;
            }
            self.check_dates(&archive, &history, &spans)?;
            if !self.rolled_out.contains(&Release::Changed) && report.damaged.is_empty() {
                Release::First.replay(&history).map_err(|error| broken(format!("a replay fails: {error}")))?;
            }
        }
        self.check_default(&archive)
    }

    fn check_revision(&self, archive: &Archive, history: &History, revision: Index) -> Result<(), Violation> {
        let wanted = wanted(history, Some(Point::Revision(revision)));
        match self.restore(archive, wanted) {
            Ok(restored) if restored.moment.revision == revision => check_state(&restored)?,
            Err(ArchiveError::OutOfReach(error)) if matches!(error.obstacle, Obstacle::Panics(_)) => {}
            result => return Err(broken(format!("`verify` claims revision {revision} of {}: {result:?}", history.id))),
        }
        // The wrong release fails, or at least says that nothing has compared its results.
        match Release::Careless.restore(archive, wanted) {
            Ok(restored) if restored.warnings.is_empty() => check_state(&restored),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// A time that is not refused has all calls that are dated before it, and none from after it.
    fn check_dates(&mut self, archive: &Archive, history: &History, spans: &[Revisions]) -> Result<(), Violation> {
        let is_archived =
            |ack: &&Ack| spans.iter().any(|span| span.contains(ack.revision) && span.first < ack.revision);
        let acks: Vec<Ack> = model::with(|model| model.current.acks.iter().filter(is_archived).copied().collect());
        // The latest calls are those of the last incident.
        for _ in 0..SAMPLES {
            let Some(ack) = self.random.choice(&acks[acks.len().saturating_sub(200)..]) else { return Ok(()) };
            let until_ms = ack.dates_ms[1];
            let Ok(restored) = self.restore(archive, wanted(history, Some(Point::Date(until_ms)))) else { continue };
            let end = self.restore(archive, wanted(history, spans.last().map(|span| Point::Revision(span.last))));
            // The history may be of a timeline that was given up.
            if !end.is_ok_and(|end| model::with(|model| model.current.sum_at(end.moment.revision) == end.sum)) {
                return Ok(());
            }
            check_state(&restored)?;
            let is_early = |ack: &&Ack| ack.dates_ms.iter().all(|date_ms| date_ms + DATE_TOLERANCE_MS < until_ms);
            let missed = acks.iter().filter(is_early).find(|ack| ack.revision > restored.moment.revision);
            ensure(missed.is_none(), Rule::Archive, || {
                format!("the time {until_ms} gives {restored:?}, without {missed:?}")
            })?;
        }
        Ok(())
    }

    /// A command that names no history refuses, or takes the cluster that runs.
    fn check_default(&self, archive: &Archive) -> Result<(), Violation> {
        let Ok(restored) = self.restore(archive, Wanted::default()) else { return Ok(()) };
        let is_current = model::with(|model| model.current.sum_at(restored.moment.revision) == restored.sum);
        ensure(is_current, Rule::Archive, || format!("a history that was given up is chosen: {restored:?}"))
    }
}
