//! The thread of a playback, and the directory for its rows.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use tokio::sync::oneshot;

use crate::cli::failure::Failure;
use crate::rsm::DynMachine;
use crate::rsm::playback::{Playback, PlaybackError};
use crate::services::raft::ClusterId;

/// A temporary directory for the rows of playbacks. It is created when one needs it, and removed when this is dropped.
pub(in crate::cli) struct Scratch(PathBuf);

impl Scratch {
    pub(in crate::cli) fn new() -> Self {
        // The name must not be one that another user can guess.
        Self(std::env::temp_dir().join(format!("traitwire-rows-{}", ClusterId::random())))
    }

    /// Runs long work on a thread, so that a signal can drop this directory and end the process meanwhile.
    pub(in crate::cli) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let directory = self.0.clone();
        let (sender, done) = oneshot::channel();
        // Sending fails only after a signal.
        let run = move || drop(sender.send(work(&directory)));
        // The methods of a service get as much stack as on the main thread of a node.
        std::thread::Builder::new().name("playback".to_owned()).stack_size(8 << 20).spawn(run).map_err(Failure::new)?;
        done.await.map_err(|_| Failure::new("the service has panicked while its state was read"))?
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // It may never have been created.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A playback in its initial state, with a subdirectory of its own in `scratch`.
pub(in crate::cli) fn new_playback(machine: Box<dyn DynMachine>, scratch: &Path) -> Result<Playback, Failure> {
    let directory = scratch.join(fastrand::u64(..).to_string());
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    created.map_err(|error| Failure::new(PlaybackError::Disk(error.to_string())))?;
    Ok(Playback::new(machine, Some(&directory)))
}
