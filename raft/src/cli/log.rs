//! `log`: prints the calls of an archive or of a running cluster.

mod archived;
mod filter;
mod live;

use std::path::PathBuf;

use self::filter::{Filter, Printer};
use super::application::Service;
use super::archive::past::{Scratch, Until, new_playback};
use super::archive::skips::RerunOptions;
use super::arguments::{Endpoints, JsonFailures};
use super::failure::Failure;
use super::signals::or_signal;
use super::timeout::Timeout;
use crate::services::raft::ClusterId;

/// Print the calls of an archive, or those that a running cluster still has, as lines of JSON.
///
/// Each line is `{"revision","date","caller","method","arguments"}`. A copy of an earlier call has its revision in
/// `repeats`. From an archive the calls are replayed, so timers are listed too, and each line has an `outcome`: `ok`
/// with the `reply`, `error`, `not_executed` or `repeat`.
///
/// With --rerun, it prints only the calls that `traitwire restore --rerun` would skip or change, with the new outcome
/// in `rerun`.
///
/// Exit codes: 0 done; 1 the log cannot be read, lacks some of the wanted revisions, or has other results than this
/// binary; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Log {
    /// The directory of `backup --follow`. Without it, the cluster of --endpoints is read.
    archive: Option<PathBuf>,
    #[command(flatten)]
    filter: Filter,
    /// The id of the cluster, if the directory has the backups of several.
    #[arg(long, value_name = "ID", requires = "archive")]
    from_cluster: Option<ClusterId>,
    #[command(flatten)]
    rerun: RerunOptions,
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    _json: JsonFailures,
    #[command(flatten)]
    endpoints: Endpoints,
}

impl Log {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        let departures = self.rerun.read()?;
        let until = Until { until: self.filter.until, from_cluster: self.from_cluster };
        let mut printer = Printer::new(self.filter)?;
        let Some(directory) = self.archive else {
            if departures.is_some() {
                return Err(Failure::usage("--rerun needs an archive: name the directory of `backup --follow`"));
            }
            self.timeout.start().limit(live::print(&self.endpoints, &mut printer)).await?;
            return printer.finish();
        };
        let machine = service.new_machine();
        let second_machine = service.new_machine();
        let scratch = Scratch::new();
        let printing = scratch.run(move |scratch| {
            let archive = until.open_archive(&directory)?;
            let playback = new_playback(machine, scratch)?;
            if let Some(departures) = departures {
                let playbacks = [playback, new_playback(second_machine, scratch)?];
                archive.rerun(until.until, departures, playbacks, |line| printer.print(&line))?;
            } else {
                archived::print(&archive, playback, &mut printer)?;
            }
            printer.finish()
        });
        or_signal(printing).await
    }
}
