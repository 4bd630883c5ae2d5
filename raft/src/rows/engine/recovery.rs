//! Finds the manifest that a start opens. The search changes nothing, so it never deletes what another candidate needs.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use lsm_tree::{Cache, Checksum, Table as File};

use super::directory::{FILES_NAME, check_files, remove_leftovers, sync_names};
use super::manifest::{Current, Manifest, manifest_number};
use super::view::{EngineView, call_engine};
use crate::rows::base::{BaseView, require_index};
use crate::rows::damage::{FileVerifier, is_damage};
use crate::rows::stream::require;
use crate::services::raft::Index;
use crate::storage::{Disk, RealDisk};

/// A manifest whose files all exist, and whose index a checkpoint can use.
pub(super) struct FoundBase {
    manifest: Manifest,
    view: EngineView,
    /// Why `current` could not be used, if so.
    current_error: Option<io::Error>,
    is_verified: bool,
}

/// The manifest that `current` names. If either is lost or damaged, the newest intact one whose index is in `needed`.
/// Any such manifest will do, because the checkpoint holds all changes in that range.
pub(super) fn find_base(directory: &Path, needed: &RangeInclusive<Index>) -> io::Result<FoundBase> {
    check_files(directory)?;
    let current_error = match Manifest::read_current(directory) {
        Ok(manifest) => return FoundBase::open(directory, manifest, needed),
        Err(error) if is_damage(&error) => error,
        Err(error) => return Err(error),
    };
    let current = match Current::read(directory) {
        Ok(current) => Some(current),
        Err(error) if is_damage(&error) => None,
        Err(error) => return Err(error),
    };
    let names = RealDisk::view(directory).list()?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| manifest_number(name)).collect();
    numbers.sort_unstable();
    for number in numbers.into_iter().rev() {
        match try_candidate(directory, number, current, needed) {
            Ok(found) => return Ok(FoundBase { current_error: Some(current_error), ..found }),
            Err(error) if is_damage(&error) => tracing::debug!(%error, number, "skips a manifest"),
            // A lack of descriptors or permissions says nothing about this manifest.
            Err(error) => return Err(error),
        }
    }
    Err(current_error)
}

/// Opens a manifest that no checksum vouches for, and verifies every byte of its files instead.
fn try_candidate(
    directory: &Path,
    number: u64,
    current: Option<Current>,
    needed: &RangeInclusive<Index>,
) -> io::Result<FoundBase> {
    let manifest = Manifest::read(directory, number)?;
    if let Some(current) = current
        && current.number == number
    {
        // A changed manifest has an entirely different checksum. If half of it matches, the damage is in `current`.
        let difference = current.checksum ^ manifest.checksum();
        require(difference.leading_zeros() >= 64 || difference.trailing_zeros() >= 64, "it has changed")?;
    }
    // The first manifest of a tree is from before its first write, which no checkpoint can follow.
    require(manifest.runs().next().is_some(), "it has no files")?;
    let mut found = FoundBase::open(directory, manifest, needed)?;
    found.verify()?;
    Ok(found)
}

impl FoundBase {
    /// Opens the files of a manifest only for reading, and checks their index.
    fn open(directory: &Path, manifest: Manifest, needed: &RangeInclusive<Index>) -> io::Result<Self> {
        let cache = Arc::new(Cache::with_capacity_bytes(0));
        let mut runs = Vec::new();
        for listed_run in manifest.runs() {
            let mut run = Vec::new();
            for listed in listed_run {
                let path = directory.join(FILES_NAME).join(listed.id.to_string());
                require(path.try_exists()?, &format!("file {} is gone", listed.id))?;
                let checksum = Checksum::from_raw(listed.checksum);
                // The other arguments say that the file belongs to no tree, stays open, and has nothing pinned.
                let open = || File::recover(path, checksum, listed.seqno, 0, cache.clone(), None, false, false);
                run.push(call_engine(open)?);
            }
            runs.push(run.into());
        }
        let view = EngineView::from_runs(runs)?;
        require_index(view.index(), needed)?;
        Ok(Self { manifest, view, current_error: None, is_verified: false })
    }

    /// Compares each file with its checksum, unless that has been done.
    pub(super) fn verify(&mut self) -> io::Result<()> {
        if !self.is_verified {
            for file in self.view.files() {
                FileVerifier::new(&file.path, file.checksum().into_u128(), Arc::default()).verify_all()?;
            }
            self.is_verified = true;
        }
        Ok(())
    }

    /// Makes `current` durably name this manifest, and then removes all files that it does not need.
    pub(super) fn make_current(self, directory: &Path) -> io::Result<()> {
        // An earlier process may have created or renamed files without syncing the directory.
        sync_names(directory)?;
        if let Some(error) = &self.current_error {
            let number = self.manifest.number;
            tracing::warn!(%error, "continues with the intact manifest v{number} of {}", directory.display());
            self.manifest.make_current(directory)?;
        }
        remove_leftovers(directory, &self.manifest)
    }
}
