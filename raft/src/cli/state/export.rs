//! `state export`: turns a backup into lines of JSON, as it arrives from a node or from a file.

mod lines;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressDrawTarget};
use tempfile::Builder;
use traitwire_raft_client::replicated::Consistency;

use self::lines::{Exported, Lines};
use crate::backup::{BackupError, StateFile};
use crate::cli::application::Service;
use crate::cli::archive::Until;
use crate::cli::archive::rerun::state_after;
use crate::cli::archive::scratch::Scratch;
use crate::cli::archive::skips::RerunOptions;
use crate::cli::arguments::{Endpoints, JsonFailures};
use crate::cli::backup::input::{Input, unreadable};
use crate::cli::backup::sources::{Begun, Sources, failed};
use crate::cli::backup::{self, Interrupted, STANDARD};
use crate::cli::failure::Failure;
use crate::cli::files::{IfExists, cannot_write, directory_of, follow_links, publish_output};
use crate::cli::output::{note, write_failure};
use crate::cli::signals::or_signal;
use crate::cli::timeout::{Deadline, Timeout};
use crate::rsm::DynMachine;
use crate::rsm::inspect::export::{ExportError, export};

/// Print the whole state at one revision, as lines of JSON.
///
/// The first line has the revision. Then come the timers, a line `{"field","value"}` for each plain field, and a line
/// `{"table","key","value"}` for each row of a table or a map. The last line has `"complete":true` only if nothing is
/// missing. A row that cannot be read has `error` in place of `value`, and the export goes on.
///
/// The command reads a backup, from a follower if there is one, and decodes it with the types of this binary. It holds
/// the state outside the tables in memory. A node gives up if the output is not read for 30 s.
///
/// Exit codes: 0 the export is complete; 1 it is not; 2 wrong usage, such as an unknown table.
#[derive(clap::Args)]
pub(crate) struct Export {
    /// Read this backup in place of a cluster: a file, `-` for standard input, or the directory of a series or an
    /// archive. --from is another name for it.
    #[arg(id = "exported_backup", long = "backup", alias = "from", value_name = "PATH")]
    backup: Option<PathBuf>,
    #[command(flatten)]
    until: Until,
    #[command(flatten)]
    rerun: RerunOptions,
    /// Export only this table or field. Can be repeated.
    #[arg(long, value_name = "NAME")]
    table: Vec<String>,
    /// Write to this file, which appears only once the export has reached its last line.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace the file of --out if it exists.
    #[arg(long)]
    force: bool,
    /// Export the state of the node that has come furthest, which may be behind. This works without a leader.
    #[arg(long, conflicts_with = "exported_backup")]
    stale: bool,
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    _json: JsonFailures,
    #[command(flatten)]
    endpoints: Endpoints,
}

/// What the thread of an export needs.
struct Job {
    /// In its initial state.
    machine: Box<dyn DynMachine>,
    only: Vec<String>,
    out: Box<dyn Write + Send>,
    /// `None` for standard output.
    out_path: Option<PathBuf>,
}

/// Why an export has not reached its last line.
enum Stopped {
    Input(BackupError),
    Other(Failure),
}

impl Export {
    pub(super) async fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        if (self.until.is_given() || self.rerun.rerun) && self.backup.is_none() {
            return Err(Failure::usage("a cluster has only its present state: name an archive with --backup"));
        }
        // A signal drops the future, which removes the unfinished file and the rows of a replay.
        match self.out.clone().filter(|path| path != Path::new(STANDARD)) {
            Some(path) => or_signal(self.write_file(service, &path)).await,
            None if self.backup.is_some() => or_signal(self.print(service)).await,
            None => self.print(service).await,
        }
    }

    async fn print(&self, service: &dyn Service) -> Result<u8, Failure> {
        let job = Job {
            machine: service.new_machine(),
            only: self.table.clone(),
            out: Box::new(io::stdout()),
            out_path: None,
        };
        self.read(service, job).await?.report()
    }

    /// Writes a temporary file, syncs it and renames it, so that no file with the name of the export is cut off.
    async fn write_file(&self, service: &dyn Service, path: &Path) -> Result<u8, Failure> {
        let cannot = |error: io::Error| cannot_write(path, &error);
        self.check_target(path)?;
        let target = follow_links(path).map_err(cannot)?;
        let directory = directory_of(&target);
        let file = Builder::new().prefix(".traitwire-export-").tempfile_in(directory).map_err(cannot)?;
        let out = Box::new(file.reopen().map_err(cannot)?);
        let job =
            Job { machine: service.new_machine(), only: self.table.clone(), out, out_path: Some(path.to_owned()) };
        let exported = self.read(service, job).await?;
        let if_exists = if self.force { IfExists::Replace } else { IfExists::Fail };
        publish_output(file, &target, if_exists).map_err(cannot)?;
        exported.report()
    }

    /// Checks before the export begins that the file may be written. Nothing can be restored from an export, so it
    /// never replaces its own backup.
    fn check_target(&self, path: &Path) -> Result<(), Failure> {
        let Ok(existing) = path.canonicalize() else { return Ok(()) };
        let source = self.backup.as_ref().and_then(|backup| backup.canonicalize().ok());
        let problem = if !existing.is_file() {
            "is not a regular file: name a file, or leave out --out"
        } else if source == Some(existing) {
            "is the backup itself: choose another name"
        } else if !self.force {
            "already exists: choose another name, or use --force to replace it"
        } else {
            return Ok(());
        };
        Err(Failure::usage(format!("{} {problem}", path.display())))
    }

    async fn read(&self, service: &dyn Service, job: Job) -> Result<Exported, Failure> {
        match &self.backup {
            Some(path) => self.read_file(path.clone(), service, job).await,
            None if self.stale => read_cluster(&self.endpoints, Consistency::Stale, self.timeout.start(), job).await,
            None => read_cluster(&self.endpoints, Consistency::Linearizable, self.timeout.start(), job).await,
        }
    }

    async fn read_file(&self, path: PathBuf, service: &dyn Service, job: Job) -> Result<Exported, Failure> {
        let [machine, second_machine] = [service.new_machine(), service.new_machine()];
        let until = self.until;
        let departures = self.rerun.read()?;
        let work = move |scratch: &Path| {
            let input = match departures {
                Some(departures) => {
                    Input::of_past(&path, state_after(&path, until, &departures, [machine, second_machine], scratch)?)?
                }
                None => Input::open_moment(&path, until, "exporting", machine, scratch)?,
            };
            let name = input.name.clone();
            let progress = job.progress(input.bytes());
            let exported = input.into_state_file().map_err(Stopped::Input).and_then(|file| job.run(file, &progress));
            progress.finish_and_clear();
            exported.map_err(|stopped| stopped.into_failure(&name))
        };
        Scratch::new().run(work).await
    }
}

/// Exports a backup of the first node that begins one. No other node can continue it, since lines have been written.
async fn read_cluster(
    endpoints: &Endpoints,
    consistency: Consistency,
    deadline: Deadline,
    job: Job,
) -> Result<Exported, Failure> {
    let Begun { url, head, download, .. } =
        Sources::find(endpoints, consistency, deadline).await?.begin_at_next().await?;
    let progress = job.progress(head.state_bytes_estimate);
    let exported = download.read(io::sink(), progress, |file| {
        let file = StateFile::open(Box::new(file), None).map_err(Stopped::Input)?;
        job.run(file, &ProgressBar::hidden())
    });
    match exported.await {
        Ok(exported) => exported.map_err(|stopped| stopped.into_failure(&format!("the backup from {url}"))),
        Err(Interrupted::Node(error)) => Err(failed(&url, &error)),
        Err(Interrupted::Output(unsaved)) => Err(unsaved.failure),
    }
}

impl Job {
    fn progress(&self, bytes: Option<u64>) -> ProgressBar {
        let progress = backup::progress(bytes);
        // A bar would get between the lines on the same terminal.
        if self.out_path.is_none() && io::stdout().is_terminal() {
            progress.set_draw_target(ProgressDrawTarget::hidden());
        }
        progress
    }

    /// Writes all lines. The last one comes only after the checksums of the whole file have been verified.
    fn run(self, mut file: StateFile<'_>, progress: &ProgressBar) -> Result<Exported, Stopped> {
        let Self { mut machine, only, out, out_path } = self;
        let cannot_write = |error: io::Error| {
            Stopped::Other(match &out_path {
                Some(path) => cannot_write(path, &error),
                None => write_failure(&error),
            })
        };
        let mut lines = Lines::new(out, &file.kind());
        let mut state = progress.wrap_read(&mut file);
        let exported = match export(&mut *machine, &mut state, &only, &mut |item| lines.write(&item)) {
            Ok(missing) => Ok(missing),
            Err(ExportError::Snapshot(error)) => Err(error),
            Err(ExportError::Name(error)) => return Err(Stopped::Other(Failure::usage(error.message()))),
            Err(ExportError::Output(error)) => return Err(cannot_write(error)),
        };
        let missing = file.finish(exported).map_err(Stopped::Input)?.state;
        lines.finish(missing).map_err(cannot_write)
    }
}

impl Stopped {
    fn into_failure(self, input: &str) -> Failure {
        match self {
            Self::Input(error) => unreadable(input, &error),
            Self::Other(failure) => failure,
        }
    }
}

impl Exported {
    /// Says what was exported, and fails if something is missing.
    fn report(self) -> Result<u8, Failure> {
        let Self { revision, rows, fields, timers, problems } = self;
        note(format_args!("exported revision {revision} (rows: {rows}, fields: {fields}, timers: {timers})"));
        if problems.is_empty() {
            return Ok(0);
        }
        Err(Failure::new(format!("the export is incomplete: {}", problems.join("; "))))
    }
}
