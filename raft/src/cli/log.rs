//! `log`: prints the calls of an archive or of a running cluster.

mod archived;
mod filter;
mod live;

use std::path::PathBuf;

use self::filter::{Filter, Printer};
use super::application::Service;
use super::archive::FromHistory;
use super::archive::rerun::rerun;
use super::archive::scratch::{Scratch, new_playback};
use super::archive::skips::RerunOptions;
use super::arguments::{Endpoints, JsonFailures};
use super::failure::Failure;
use super::signals::or_signal;
use super::timeout::Timeout;

/// Print the calls of an archive, or those that a running cluster still has, as lines of JSON.
///
/// Each line is `{"revision","date","caller","method","arguments"}`. A copy of an earlier call has its revision in
/// `repeats`. From an archive the calls are replayed, so timers are listed too, and each line has an `outcome`: `ok`
/// with the `reply`, `error`, `not_executed` or `repeat`.
///
/// With --rerun, it prints only the calls that `traitwire restore --rerun` would skip or change, with the kind of
/// `change` and the new outcome in `rerun`. It sums them up by method, and fails if that restore would.
///
/// Exit codes: 0 done; 1 the log cannot be read, lacks some of the wanted revisions, or has other results than this
/// binary; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Log {
    /// The directory of `backup --follow`. Without it, the cluster of --endpoints is read.
    archive: Option<PathBuf>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    history: FromHistory,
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
        let until = self.filter.until;
        let mut printer = Printer::new(self.filter)?;
        let Some(directory) = self.archive else {
            if departures.is_some() || self.history.is_given() {
                let option = if departures.is_some() { "--rerun" } else { "--from-cluster or --from-fork" };
                return Err(Failure::usage(format!(
                    "{option} needs an archive: name the directory of `backup --follow`"
                )));
            }
            self.timeout.start().limit(live::print(&self.endpoints, &mut printer)).await?;
            return printer.finish();
        };
        let machine = service.new_machine();
        let second_machine = service.new_machine();
        let scratch = Scratch::new();
        let printing = scratch.run(move |scratch| {
            let history = self.history.open(&directory, until)?;
            if let Some(departures) = departures {
                let machines = [machine, second_machine];
                let new = rerun(&history, until, &departures, machines, scratch, |line| printer.print(&line))?;
                // A preview fails whenever the restore would.
                self.rerun.check_failures(&new.tally)?;
                new.past.check_restorable().map_err(Failure::new)?;
            } else {
                archived::print(&history, new_playback(machine, scratch)?, &mut printer)?;
            }
            printer.finish()
        });
        or_signal(printing).await
    }
}
