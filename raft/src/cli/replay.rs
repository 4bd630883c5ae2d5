//! `replay`: tries this binary on the history of a cluster.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::application::Service;
use super::archive::FromHistory;
use super::archive::point::point;
use super::archive::scratch::{Scratch, new_playback};
use super::archive::wording::warn;
use super::failure::Failure;
use super::output::{note, print_line};
use super::progress::Bars;
use crate::archive::error::{ArchiveError, Warning};
use crate::archive::moment::Point;
use crate::archive::replay::Replayed;
use crate::rsm::playback::Playback;

/// Check that this binary gives the results that a cluster has given, before you roll it out.
///
/// This runs the calls of an archive, each by the rules of its version, and compares replies and stored data with the
/// checks in the log, and with each later backup. Then it runs the upgrade methods of this binary on the last state. It
/// does not test the rules of a new version, and it changes neither the cluster nor the archive. Rows go to a directory
/// in TMPDIR.
///
/// Exit codes: 0 all results are equal; 1 one differs, an upgrade fails, or nothing could be compared; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Replay {
    /// The directory of `backup --follow`.
    archive: PathBuf,
    /// Begin at the last backup before this revision or time. The default is the oldest one.
    #[arg(long, value_name = "MOMENT", value_parser = point)]
    since: Option<Point>,
    #[command(flatten)]
    history: FromHistory,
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
        let history = self.history.open(&self.archive, None)?;
        let Replayed { revision, calls, checks, backups, missing, begins_after, uncompared_after } =
            history.replay(self.since, &mut playback, &Bars::new()).map_err(explain)?;
        let upgrades = playback
            .upgrade(playback.revision() + 1)
            .map_err(|error| Failure::new(format!("an upgrade fails: {error}")))?;
        if checks == 0 {
            return Err(Failure::new(format!(
                "nothing could be compared (calls: {calls}), since the first check after a backup does not count: let \
                 `backup --follow` run while the cluster takes commands"
            )));
        }
        if let Some(first) = begins_after {
            note(format_args!("warning: no backup comes before --since, so no call up to revision {first} has run"));
        }
        warn(uncompared_after.map(Warning::Uncompared).as_slice());
        if missing > 0 {
            note(format_args!(
                "warning: {missing} revisions have not run: `backup verify` lists the gaps of the archive"
            ));
        }
        if self.json {
            let upgrades = upgrades.iter().map(|(service, version)| json!({ "service": service, "version": version }));
            let upgrades = Vec::from_iter(upgrades);
            return print_line(json!({
                "revision": revision, "calls": calls, "checks": checks, "backups": backups, "missing": missing,
                "upgrades": upgrades,
            }));
        }
        print_line(format_args!(
            "the results are equal up to revision {revision} (calls: {calls}, checks: {checks}, backups: {backups})"
        ))?;
        for (service, version) in upgrades {
            print_line(format_args!("the upgrade of `{service}` to version {version} passes on that state"))?;
        }
        Ok(())
    }
}

/// A difference is what this command looks for, so it needs no advice.
fn explain(error: ArchiveError) -> Failure {
    match error {
        ArchiveError::OtherResults(_) => Failure::new(error),
        ArchiveError::Interrupted(_) => Failure::new(format!("{error}. Begin at a later backup with --since")),
        error => error.into(),
    }
}
