//! `backup`: saves the state of a running cluster.

mod download;
pub(super) mod input;
pub(super) mod series;
pub(super) mod sources;

use std::fs;
use std::io::{self, IsTerminal, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde_json::json;
use tempfile::{Builder, NamedTempFile};
use traitwire::log::Excerpt;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft_client::replicated::Consistency;

pub(super) use self::download::Interrupted;
use self::download::Unsaved;
pub use self::download::progress;
use self::sources::{Begun, Sources, failed};
use super::arguments::Endpoints;
use super::failure::Failure;
use super::files::{IfExists, cannot_write, directory_of, publish};
use super::output::{note, print_line};
use crate::backup::Summary;
use crate::services::backup::{Backup as _, BackupHeader, BackupStub};

/// The file name that means standard output, or standard input for a command that reads a backup.
pub(super) const STANDARD: &str = "-";
/// How long a node may take to note a saved backup.
const CONFIRM_TIME: Duration = Duration::from_secs(5);

/// Save the state of a running cluster to a file. The cluster stays available meanwhile.
///
/// The backup is a consistent state that contains everything acknowledged before it began. It comes from a follower if
/// there is one, to spare the leader. The file has a temporary name in the same directory until it is complete and
/// synced.
///
/// Use `traitwire restore` to start a new cluster from a backup, and `traitwire debug snapshot` to check and describe
/// one.
///
/// Exit codes: 0 the backup is complete; 1 it failed, and FILE is unchanged; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Backup {
    /// The file to write, or `-` for standard output.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Replace FILE if it exists.
    #[arg(long)]
    force: bool,
    /// Treat --out as a directory: name the backup after the time in UTC, and then delete all but the newest COUNT
    /// backups with such names. On a full disk, older ones are deleted first. The last intact backup of each cluster
    /// always stays.
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// Take the state of the node that has come furthest, as it is. This needs no leader and no free disk on any node,
    /// but may lack acknowledged commands. The output names its revision.
    #[arg(long, conflicts_with = "keep")]
    stale: bool,
    #[command(flatten)]
    endpoints: Endpoints,
    /// Print a JSON object that describes the backup. Cannot be combined with `--out -`.
    #[arg(long)]
    json: bool,
}

/// A complete backup.
struct Written {
    url: String,
    client: RpcClient,
    header: BackupHeader,
    summary: Summary,
    is_stale: bool,
}

impl Written {
    /// Tells the node that the backup is safe, for the alert about missing backups. An earlier release refuses that.
    async fn confirm(&self) {
        // A stale backup may be older than the last good one.
        if self.is_stale {
            return;
        }
        let _ = BackupStub::new(self.client.clone()).with(CallOptions::new().timeout(CONFIRM_TIME)).confirm().await;
    }
}

impl Backup {
    /// Writes the backup. With `--keep`, it names the file after the time, and also deletes old and abandoned backups.
    pub(super) async fn run(mut self) -> Result<u8, Failure> {
        let Some(keep) = self.keep else { return self.write().await.map_err(|unsaved| unsaved.failure) };
        if !self.out.is_dir() {
            return Err(Failure::usage(format_args!(
                "with --keep, --out must be a directory: {} is not",
                self.out.display()
            )));
        }
        let directory = self.out.clone();
        if let Err(error) = series::remove_abandoned(&directory) {
            note(format_args!("traitwire: unfinished backups cannot be deleted: {error}"));
        }
        self.out.push(series::name(SystemTime::now()));
        self.write_making_room(&directory).await?;
        let spared = series::prune(&directory, &self.out, keep).map_err(|error| {
            Failure::new(format!("the backup is complete, but older ones cannot be deleted: {error}"))
        })?;
        for file in spared {
            let file = file.display();
            note(format_args!("{file} stays, as the last backup of another cluster: delete it if nobody needs it"));
        }
        Ok(0)
    }

    /// Writes the backup. While the disk is full, it deletes an older one of the series, and begins again.
    async fn write_making_room(&self, directory: &Path) -> Result<u8, Failure> {
        loop {
            let failure = match self.write().await {
                Ok(code) => return Ok(code),
                Err(unsaved) if unsaved.is_disk_full => unsaved.failure,
                Err(unsaved) => return Err(unsaved.failure),
            };
            match series::make_room(directory) {
                Ok(Some(file)) => note(format_args!("the disk is full: deleted {} early", file.display())),
                Ok(None) => {
                    let advice = "only the last good backups are left, so add space for one more";
                    return Err(Failure::new(format!("{failure}; {advice}")));
                }
                Err(error) => return Err(Failure::new(format!("{failure}; no older one can be deleted: {error}"))),
            }
        }
    }

    async fn write(&self) -> Result<u8, Unsaved> {
        if self.is_to_standard_output() { self.write_to_standard_output().await } else { self.write_to_file().await }
    }

    fn is_to_standard_output(&self) -> bool {
        self.out == Path::new(STANDARD)
    }

    async fn write_to_standard_output(&self) -> Result<u8, Unsaved> {
        if self.json {
            return Err(
                Failure::usage("`--json` and `--out -` both write to standard output: use only one of them").into()
            );
        }
        if io::stdout().is_terminal() {
            return Err(Failure::usage("standard output is a terminal: write the backup to a file or a pipe").into());
        }
        let written = self.save(|| Ok(io::stdout())).await?;
        written.confirm().await;
        note(text(&written, None));
        Ok(0)
    }

    /// Writes a temporary file, which gets its name once it is complete.
    async fn write_to_file(&self) -> Result<u8, Unsaved> {
        self.check_target()?;
        let directory = directory_of(&self.out);
        let cannot = |error: io::Error| Unsaved::caused_by(&error, cannot_write(&self.out, &error));
        // The closure runs for each attempt, and leaves its temporary file here. `save` writes through a second handle.
        let mut file: Option<NamedTempFile> = None;
        let written = self
            .save(|| {
                // Removes the file of a failed attempt.
                drop(file.take());
                let made = Builder::new().prefix(series::UNFINISHED).tempfile_in(directory).map_err(cannot)?;
                let out = made.reopen().map_err(cannot)?;
                file = Some(made);
                Ok(out)
            })
            .await?;
        let file = file.ok_or_else(|| Failure::new("no backup was written"))?;
        let if_exists = if self.force { IfExists::Replace } else { IfExists::Fail };
        publish(file, &self.out, if_exists).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => self.exists().into(),
            _ => cannot(error),
        })?;
        written.confirm().await;
        if self.json {
            print_line(json_of(&written, &self.out))?;
        } else {
            print_line(text(&written, Some(&self.out)))?;
        }
        Ok(0)
    }

    fn exists(&self) -> Failure {
        Failure::new(format!(
            "{} already exists: choose another name, or use --force to replace it",
            self.out.display()
        ))
    }

    /// Checks before the backup begins that the file may be written.
    fn check_target(&self) -> Result<(), Failure> {
        match fs::symlink_metadata(&self.out) {
            Ok(metadata) if !metadata.is_file() => Err(Failure::new(format!(
                "{} is not a regular file: choose another name, or use `--out -`",
                self.out.display()
            ))),
            Ok(_) if !self.force => Err(self.exists()),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Tries the nodes one after the other until one has delivered a whole backup. Each attempt gets a new output.
    /// If all attempts fail, returns the first failure. It gives up at once if the output fails, or if a backup to
    /// standard output breaks off.
    async fn save<W: Write + Send + 'static>(
        &self,
        mut output: impl FnMut() -> Result<W, Unsaved>,
    ) -> Result<Written, Unsaved> {
        let is_stale = self.stale;
        let consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
        let mut sources = Sources::find(&self.endpoints, consistency).await?;
        loop {
            let Begun { url, client, head, download } = sources.begin_at_next().await?;
            match download.copy_to(output()?).await {
                Ok(summary) => return Ok(Written { url, client, header: head.header, summary, is_stale }),
                // A write error is final, since it is not the node's fault.
                Err(Interrupted::Output(unsaved)) => return Err(unsaved),
                // Output in a pipe cannot be taken back, so another attempt would follow a broken one.
                Err(Interrupted::Node(error)) if self.is_to_standard_output() => {
                    return Err(failed(&url, &error).into());
                }
                Err(Interrupted::Node(error)) => sources.note_failure(&url, &error),
            }
        }
    }
}

fn json_of(written: &Written, file: &Path) -> serde_json::Value {
    let Written { url, header, summary, .. } = written;
    json!({
        "file": file.display().to_string(),
        "revision": header.revision,
        "term": header.term,
        "cluster": header.cluster,
        "cluster_id": header.membership.cluster_id,
        "node": header.node,
        "url": url,
        "time_ms": header.time_ms,
        "file_bytes": summary.file_bytes,
        "state_bytes": summary.state_bytes,
        "stale": written.is_stale,
    })
}

/// Describes a backup for people. `file` is `None` for standard output.
fn text(written: &Written, file: Option<&Path>) -> String {
    let Written { url, header, summary, .. } = written;
    let file = file.map_or_else(|| "standard output".to_owned(), |file| file.display().to_string());
    let caveat = if written.is_stale { ". It is stale: the cluster may have acknowledged later commands" } else { "" };
    format!(
        "saved revision {} of cluster `{}` from node {} at {url} to {file}: {} bytes{caveat}",
        header.revision,
        Excerpt(&header.cluster),
        header.node,
        summary.file_bytes
    )
}
