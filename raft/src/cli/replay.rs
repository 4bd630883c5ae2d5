//! `replay`: tries this binary on the history of a cluster.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::application::Service;
use super::archive::Archive;
use super::archive::past::{Scratch, Until, load_file, new_playback};
use super::archive::point::{Point, point};
use super::failure::Failure;
use super::output::print_line;
use super::progress::entry_progress;
use crate::rsm::playback::Playback;
use crate::services::raft::{ClusterId, Index};

/// Check that this binary gives the results that a cluster has given, before you roll it out.
///
/// This runs the calls of an archive, each by the rules of its version, and compares replies and stored data with the
/// checks in the log. Then it runs the upgrade methods of this binary on the last state. It does not test the rules of
/// a new version, and it changes neither the cluster nor the archive. Rows go to a directory in TMPDIR.
///
/// Exit codes: 0 all results are equal; 1 one differs, an upgrade fails, or nothing could be compared; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Replay {
    /// The directory of `backup --follow`.
    archive: PathBuf,
    /// Begin at the last backup before this revision or time. The default is the oldest one.
    #[arg(long, value_name = "MOMENT", value_parser = point)]
    since: Option<Point>,
    /// The id of the cluster, if the directory has the backups of several.
    #[arg(long, value_name = "ID")]
    from_cluster: Option<ClusterId>,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl Replay {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        let machine = service.new_machine();
        Scratch::new().run(move |scratch: &Path| self.replay(new_playback(machine, scratch)?)).await?;
        Ok(0)
    }

    fn replay(&self, mut playback: Playback) -> Result<(), Failure> {
        let archive = Until { until: None, from_cluster: self.from_cluster }.open_archive(&self.archive)?;
        let calls = play_segments(&archive, archive.start_for(self.since)?, &mut playback)?;
        let checks = playback.compared_checks();
        let revision = playback.revision();
        let upgrades =
            playback.upgrade(revision + 1).map_err(|error| Failure::new(format!("an upgrade fails: {error}")))?;
        if checks == 0 {
            return Err(Failure::new(format!(
                "nothing could be compared (calls: {calls}), since the first check after a backup does not count: let \
                 `backup --follow` run while the cluster takes commands"
            )));
        }
        if self.json {
            let upgrades = upgrades.iter().map(|(service, version)| json!({ "service": service, "version": version }));
            let upgrades = Vec::from_iter(upgrades);
            return print_line(json!({ "revision": revision, "calls": calls, "checks": checks, "upgrades": upgrades }));
        }
        print_line(format_args!("the results are equal up to revision {revision} (calls: {calls}, checks: {checks})"))?;
        for (service, version) in upgrades {
            print_line(format_args!("the upgrade of `{service}` to version {version} passes on that state"))?;
        }
        Ok(())
    }
}

/// Plays each segment from its own backup, because a repair may lie before one. Returns the number of calls.
fn play_segments(archive: &Archive, start: Index, playback: &mut Playback) -> Result<u64, Failure> {
    let mut segments = archive.segments();
    segments.retain(|segment| segment.after >= start && archive.backup_at(segment.after).is_some());
    let progress = entry_progress(segments.iter().map(|segment| segment.last - segment.after).sum());
    let newest = segments.last().copied();
    let mut calls = 0;
    for segment in segments {
        // The upgrades need the last state, even if no entry follows its backup.
        if segment.last == segment.after && Some(segment) != newest {
            continue;
        }
        let Some(base) = archive.backup_at(segment.after) else { continue };
        let survey = archive.survey(base, Some(Point::Revision(segment.last))).map_err(Failure::new)?;
        if survey.last_revision() < segment.last {
            let obstacle = survey.obstacle.unwrap_or_default();
            return Err(Failure::new(format!("{obstacle}. Begin at a later backup with --since")));
        }
        progress.suspend(|| load_file(playback, base, survey.aborted))?;
        archive.play(
            segment.after,
            segment.last.min(survey.settled.revision),
            &progress,
            |index, entry, upcoming| {
                playback.read_rows_ahead(index, upcoming);
                calls += u64::from(playback.apply(index, entry).map_err(Failure::new)?.is_some());
                Ok(())
            },
        )?;
    }
    Ok(calls)
}
