//! Saves one backup: to standard output, or to a file.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use tempfile::NamedTempFile;
use traitwire::directory::create_directory;
use traitwire::log::Excerpt;
use traitwire::{CallOptions, RpcClient, RpcResult};
use traitwire_raft_client::replicated::Consistency;

use super::download::{Interrupted, Unsaved};
use super::sources::{Begun, Sources, failed};
use crate::archive::disk::unfinished_file;
use crate::backup::Summary;
use crate::cli::arguments::Endpoints;
use crate::cli::failure::Failure;
use crate::cli::files::{IfExists, cannot_write, directory_of, publish_output};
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
        let written = self.save(Retry::Never, async |_| Ok(io::stdout())).await.map_err(|unsaved| unsaved.failure)?;
        written.confirm().await;
        Ok(written)
    }

    /// Writes a temporary file, which gets its name once it is complete.
    pub(super) async fn write_to_file(&self, path: &Path, if_exists: IfExists) -> Result<Written, Unsaved> {
        let (written, file) = self.write_unfinished(path, async |_| Ok(Ok(()))).await?;
        written.publish(file, path, if_exists).await
    }

    /// Writes a temporary file beside `path`. `admit` may refuse the backup of a node once that has begun, or fail.
    pub(super) async fn write_unfinished(
        &self,
        path: &Path,
        mut admit: impl AsyncFnMut(&Begun) -> Result<RpcResult<()>, Failure>,
    ) -> Result<(Written, NamedTempFile), Unsaved> {
        let cannot = |error: io::Error| Unsaved::caused_by(&error, cannot_write(path, &error));
        // The closure runs for each attempt, and leaves its temporary file here. `save` writes through a second handle.
        let mut file: Option<NamedTempFile> = None;
        let create_file = async |begun: &Begun| {
            admit(begun).await.map_err(|failure| Interrupted::Output(failure.into()))?.map_err(Interrupted::Node)?;
            // Removes the file of a failed attempt.
            drop(file.take());
            let created = unfinished_file(directory_of(path)).and_then(|created| Ok((created.reopen()?, created)));
            let (out, created) = created.map_err(|error| Interrupted::Output(cannot(error)))?;
            file = Some(created);
            Ok(out)
        };
        let written = self.save(Retry::AtNextNode, create_file).await;
        let metadata = file.as_ref().and_then(|file| file.as_file().metadata().ok());
        let fitting_bytes = metadata.map_or(0, |metadata| metadata.len());
        let written = written.map_err(|unsaved| Unsaved { fitting_bytes, ..unsaved })?;
        Ok((written, file.ok_or_else(|| Failure::new("no backup was written"))?))
    }

    /// The size of a backup. Only a whole one shows it.
    pub(super) async fn measure(&self) -> Result<u64, Failure> {
        let measured = self.save(Retry::AtNextNode, async |_| Ok(io::sink())).await;
        Ok(measured.map_err(|unsaved| unsaved.failure)?.summary.file_bytes)
    }

    /// Tries the nodes one after the other until one has delivered a whole backup. Each attempt gets a new output.
    /// If all attempts fail, returns the first failure.
    async fn save<W: Write + Send + 'static>(
        &self,
        retry: Retry,
        mut output: impl AsyncFnMut(&Begun) -> Result<W, Interrupted>,
    ) -> Result<Written, Unsaved> {
        let is_stale = self.consistency == Consistency::Stale;
        let mut sources = Sources::find(self.endpoints, self.consistency, self.deadline).await?;
        loop {
            let begun = sources.begin_at_next().await?;
            let out = output(&begun).await;
            let Begun { url, client, head, download } = begun;
            let copied = match out {
                Ok(out) => download.copy_to(out).await,
                Err(interrupted) => Err(interrupted),
            };
            match copied {
                Ok(summary) => return Ok(Written { file: None, url, client, header: head.header, summary, is_stale }),
                // A write error is final, since it is not the node's fault.
                Err(Interrupted::Output(unsaved)) => return Err(unsaved),
                Err(Interrupted::Node(error)) if retry == Retry::Never => return Err(failed(&url, &error).into()),
                Err(Interrupted::Node(error)) => sources.note_failure(&url, &error),
            }
        }
    }
}

pub(super) fn already_exists(path: &Path) -> Failure {
    Failure::new(format!("{} already exists: choose another name, or use --force to replace it", path.display()))
}

impl Written {
    /// Gives the file of this backup its name.
    pub(super) async fn publish(self, file: NamedTempFile, path: &Path, if_exists: IfExists) -> Result<Self, Unsaved> {
        let published = create_directory(directory_of(path)).and_then(|()| publish_output(file, path, if_exists));
        published.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => already_exists(path).into(),
            _ => Unsaved::caused_by(&error, cannot_write(path, &error)),
        })?;
        self.confirm().await;
        Ok(Self { file: Some(path.to_owned()), ..self })
    }

    /// Tells the node that the backup is safe, for the alert about missing backups.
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
