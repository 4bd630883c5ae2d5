//! Saves one backup: to standard output, to a file, or as the next of a series.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde_json::json;
use tempfile::NamedTempFile;
use traitwire::log::Excerpt;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft_client::replicated::Consistency;

use super::download::{Interrupted, Unsaved};
use super::sources::{Begun, Sources, failed};
use crate::backup::Summary;
use crate::cli::archive::backups;
use crate::cli::archive::series::{self, Keep};
use crate::cli::arguments::Endpoints;
use crate::cli::failure::Failure;
use crate::cli::files::{IfExists, cannot_write, directory_of, publish_output, unfinished_file};
use crate::cli::output::note;
use crate::cli::timeout::Deadline;
use crate::services::backup::{Backup as _, BackupHeader, BackupStub};

/// How long a node may take to note a saved backup.
const CONFIRM_TIME: Duration = Duration::from_secs(5);

/// Where a backup comes from.
pub(super) struct Saver<'a> {
    pub(super) endpoints: &'a Endpoints,
    pub(super) consistency: Consistency,
    pub(super) deadline: Deadline,
}

/// A complete backup.
pub(super) struct Written {
    /// `None` for standard output.
    pub(super) file: Option<PathBuf>,
    url: String,
    client: RpcClient,
    pub(super) header: BackupHeader,
    pub(super) summary: Summary,
    is_stale: bool,
}

/// Whether the download starts again at another node if one fails.
#[derive(Clone, Copy, PartialEq)]
enum Retry {
    AtNextNode,
    /// Output in a pipe cannot be taken back.
    Never,
}

impl Saver<'_> {
    pub(super) async fn write_to_standard_output(&self) -> Result<Written, Failure> {
        let written = self.save(Retry::Never, || Ok(io::stdout())).await.map_err(|unsaved| unsaved.failure)?;
        written.confirm().await;
        Ok(written)
    }

    /// Writes a temporary file, which gets its name once it is complete.
    pub(super) async fn write_to_file(&self, path: &Path, if_exists: IfExists) -> Result<Written, Unsaved> {
        let cannot = |error: io::Error| Unsaved::caused_by(&error, cannot_write(path, &error));
        // The closure runs for each attempt, and leaves its temporary file here. `save` writes through a second handle.
        let mut file: Option<NamedTempFile> = None;
        let create_file = || {
            // Removes the file of a failed attempt.
            drop(file.take());
            let created = unfinished_file(directory_of(path)).map_err(cannot)?;
            let out = created.reopen().map_err(cannot)?;
            file = Some(created);
            Ok(out)
        };
        let written = self.save(Retry::AtNextNode, create_file).await;
        let metadata = file.as_ref().and_then(|file| file.as_file().metadata().ok());
        let fitting_bytes = metadata.map_or(0, |metadata| metadata.len());
        let written = written.map_err(|unsaved| Unsaved { fitting_bytes, ..unsaved })?;
        let file = file.ok_or_else(|| Failure::new("no backup was written"))?;
        publish_output(file, path, if_exists).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => already_exists(path).into(),
            _ => cannot(error),
        })?;
        written.confirm().await;
        Ok(Written { file: Some(path.to_owned()), ..written })
    }

    /// Writes a backup that is named after the time. On a full disk it deletes older ones, if that makes enough room.
    pub(super) async fn add_to_series(&self, directory: &Path, keep: Keep) -> Result<Written, Failure> {
        if let Err(error) = series::remove_abandoned(directory) {
            note(format_args!("traitwire: unfinished backups cannot be deleted: {error}"));
        }
        let path = directory.join(backups::name(SystemTime::now()));
        loop {
            let unsaved = match self.write_to_file(&path, IfExists::Fail).await {
                Ok(written) => return Ok(written),
                Err(unsaved) => unsaved,
            };
            // A kept time is a promise about moments, and each backup is needed for some of them.
            if !unsaved.is_disk_full || matches!(keep, Keep::Time(_)) {
                return Err(unsaved.failure);
            }
            self.make_room(directory, unsaved).await?;
        }
    }

    async fn make_room(&self, directory: &Path, unsaved: Unsaved) -> Result<(), Failure> {
        let Unsaved { failure, fitting_bytes, .. } = unsaved;
        // Only a whole backup shows its size.
        let measured = self.save(Retry::AtNextNode, || Ok(io::sink())).await.map_err(|unsaved| unsaved.failure)?;
        let missing_bytes = measured.summary.file_bytes.saturating_sub(fitting_bytes).max(1);
        match series::make_room(directory, missing_bytes) {
            Ok(Some(deleted)) => {
                for file in deleted {
                    note(format_args!("the disk is full: deleted {} early", file.display()));
                }
                Ok(())
            }
            Ok(None) => Err(Failure::new(format!(
                "{failure}; it lacks {missing_bytes} bytes, and older backups would not free that much, so they stay: \
                 add space"
            ))),
            Err(error) => Err(Failure::new(format!("{failure}; no older one can be deleted: {error}"))),
        }
    }

    /// Tries the nodes one after the other until one has delivered a whole backup. Each attempt gets a new output.
    /// If all attempts fail, returns the first failure.
    async fn save<W: Write + Send + 'static>(
        &self,
        retry: Retry,
        mut output: impl FnMut() -> Result<W, Unsaved>,
    ) -> Result<Written, Unsaved> {
        let is_stale = self.consistency == Consistency::Stale;
        let mut sources = Sources::find(self.endpoints, self.consistency, self.deadline).await?;
        loop {
            let Begun { url, client, head, download } = sources.begin_at_next().await?;
            match download.copy_to(output()?).await {
                Ok(summary) => return Ok(Written { file: None, url, client, header: head.header, summary, is_stale }),
                // A write error is final, since it is not the node's fault.
                Err(Interrupted::Output(unsaved)) => return Err(unsaved),
                Err(Interrupted::Node(error)) if retry == Retry::Never => return Err(failed(&url, &error).into()),
                Err(Interrupted::Node(error)) => sources.note_failure(&url, &error),
            }
        }
    }
}

/// Deletes the files of a series that `keep` does not cover, now that it has a new backup.
pub(super) async fn prune_series(directory: &Path, latest: &Written, keep: Keep) -> Result<(), Failure> {
    let Some(latest) = latest.file.clone() else { return Ok(()) };
    let directory = directory.to_owned();
    // This reads whole backups, and an archiver's stream goes on meanwhile.
    let pruned = tokio::task::spawn_blocking(move || series::prune(&directory, &latest, keep)).await;
    let spared = pruned
        .map_err(Failure::new)?
        .map_err(|error| Failure::new(format!("the backup is complete, but older ones cannot be deleted: {error}")))?;
    for file in spared {
        let file = file.display();
        note(format_args!("{file} stays, as the last backup of another cluster: delete it if nobody needs it"));
    }
    Ok(())
}

pub(super) fn already_exists(path: &Path) -> Failure {
    Failure::new(format!("{} already exists: choose another name, or use --force to replace it", path.display()))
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

    pub(super) fn json(&self) -> serde_json::Value {
        let Self { file, url, header, summary, .. } = self;
        json!({
            "file": file.as_ref().map(|file| file.display().to_string()),
            "revision": header.revision,
            "term": header.term,
            "cluster": header.cluster,
            "cluster_id": header.membership.cluster_id,
            "node": header.node,
            "url": url,
            "time_ms": header.time_ms,
            "file_bytes": summary.file_bytes,
            "state_bytes": summary.state_bytes,
            "stale": self.is_stale,
        })
    }

    /// Describes the backup for people.
    pub(super) fn text(&self) -> String {
        let Self { file, url, header, summary, .. } = self;
        let file = file.as_ref().map_or_else(|| "standard output".to_owned(), |file| file.display().to_string());
        let caveat = if self.is_stale { ". It is stale: the cluster may have acknowledged later commands" } else { "" };
        format!(
            "saved revision {} of cluster `{}` from node {} at {url} to {file}: {} bytes{caveat}",
            header.revision,
            Excerpt(&header.cluster),
            header.node,
            summary.file_bytes
        )
    }
}
