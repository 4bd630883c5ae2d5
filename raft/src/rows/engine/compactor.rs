//! The thread that compacts the base. It gathers the inputs of `policy`, and does what that decides.
//!
//! A view holds its files open, so a compaction may drop every old version of a row. That is why each gets
//! `SeqNo::MAX` as the sequence number below which no reader needs old versions.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use lsm_tree::compaction::{Choice, CompactionStrategy, Leveled, PullDown};
use lsm_tree::{AbstractTree, AnyTree, SeqNo};

use super::EngineInner;
use super::directory::{bytes_from, remove_unlisted};
use super::gate::Writer;
use super::manifest::Manifest;
use super::policy::{self, Compaction, DiskUsage, Plan};
use super::tree::Tree;
use super::view::{call_engine, file_bytes};
use crate::rows::base::BaseView;

/// The size of the files that a major or a leveled compaction writes.
const FILE_BYTES: u64 = 32 << 20;

/// How long the compactor sleeps unless a flush wakes it: without work, after an error, and while a reader keeps
/// replaced files on the disk.
const IDLE_PAUSE: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const OLD_VIEW_PAUSE: Duration = Duration::from_millis(250);

/// A single failure may be over already, so it is not worth a change of the leader.
const LASTING_FAILURES_MIN: u32 = 2;

/// What others need to know of the compactor.
#[derive(Default)]
pub(super) struct Activity {
    running: Option<Plan>,
    /// How many compactions have begun.
    begun_count: u64,
    is_flushing: bool,
    failures_in_a_row: u32,
    last_error: String,
}

impl Activity {
    pub(super) fn is_compacting(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn lasting_failure(&self) -> Option<String> {
        if self.failures_in_a_row >= LASTING_FAILURES_MIN { Some(self.last_error.clone()) } else { None }
    }

    /// Charges a flush to the running compaction. The size of the files would not tell what flushes have added,
    /// because it shrinks when the compaction commits, before the replaced files are gone.
    pub(super) fn end_flush(&mut self, flushed_bytes: u64) {
        self.is_flushing = false;
        if let Some(running) = &mut self.running {
            running.note_flush(flushed_bytes);
        }
    }

    fn note_failure(&mut self, error: &io::Error) {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.last_error = error.to_string();
        // The retries of a lasting failure would fill the log.
        if self.failures_in_a_row.is_power_of_two() {
            tracing::warn!(%error, failures = self.failures_in_a_row, "the tables could not be compacted");
        }
    }
}

impl EngineInner {
    /// The body of the compactor's thread, which returns only once the engine is closed.
    pub(super) fn run_compactor(&self) {
        while !self.is_closed() {
            self.drop_unused_views();
            let compacted = self.change_files(Writer::Compaction, |tree| self.compact(tree));
            // This completes a purge.
            let compacted = compacted.and_then(|has_compacted| self.reopen_if_needed().map(|()| has_compacted));
            // Waiting flushes go on only after the replaced files are gone.
            let has_old_views = self.drop_unused_views();
            self.activity.lock().running = None;
            match compacted {
                Ok(has_compacted) => {
                    self.activity.lock().failures_in_a_row = 0;
                    // One compaction may make the next one due.
                    if !has_compacted {
                        if !has_old_views {
                            self.remove_replaced_files();
                        }
                        thread::park_timeout(if has_old_views { OLD_VIEW_PAUSE } else { IDLE_PAUSE });
                    }
                }
                // Only wrong bytes prove damage. Any other error may be one in writing, and if it is not, the scrub
                // meets it too.
                Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
                    self.damage.note(&error);
                    while self.damage.get().is_some() && !self.is_closed() {
                        thread::park_timeout(RETRY_PAUSE);
                    }
                }
                Err(error) => {
                    if error.kind() != ErrorKind::Interrupted {
                        self.activity.lock().note_failure(&error);
                    }
                    // The unfinished files go at once, since they may fill the disk. The next round reports an error.
                    let _ = self.reopen_if_needed();
                    thread::park_timeout(RETRY_PAUSE);
                }
            }
        }
    }

    /// Removes the replaced files that are still there. The engine tries to delete each only once, so after a passing
    /// error they would take their space until the next start.
    fn remove_replaced_files(&self) {
        let tree = self.tree.read();
        let activity = self.activity.lock();
        // The manifest in memory lacks the files of a flush that runs, and those of one whose commit has failed. The
        // latter may be in the manifest on the disk.
        if activity.is_flushing || self.needs_reopening.load(Ordering::Relaxed) {
            return;
        }
        // Any later flush gives its files this id or a higher one.
        let end_id = tree.lsm.next_table_id();
        drop(activity);
        let Ok(manifest) = call_engine(|| Ok(Manifest::of(&tree.lsm))) else { return };
        // After an error, the next round tries again.
        let _ = remove_unlisted(&self.directory, &manifest, end_id);
    }

    /// Notes that a flush has begun, unless it must wait.
    pub(super) fn try_begin_flush(&self) -> bool {
        let begun_before = self.activity.lock().begun_count;
        if self.flush_must_wait() {
            return false;
        }
        let mut activity = self.activity.lock();
        // A compaction that has begun meanwhile knows nothing of this flush, and may need its room.
        activity.is_flushing = activity.begun_count == begun_before;
        activity.is_flushing
    }

    /// Whether a flush should wait for the compaction that is running, or is about to.
    pub(super) fn flush_must_wait(&self) -> bool {
        // The compactor of a damaged base may be waiting for its repair.
        if self.damage.get().is_some() {
            return false;
        }
        // Replaced files that nobody reads would hide the room of a compaction that is due.
        self.drop_unused_views();
        let running = self.activity.lock().running;
        let plan = match running {
            Some(plan) => plan,
            None => match call_engine(|| Ok(self.plan(&self.tree.read().lsm))) {
                Ok(Some(plan)) => plan,
                // Another compaction may have begun meanwhile, and taken the files or the room.
                _ => return self.activity.lock().running.is_some(),
            },
        };
        self.has_too_many_runs() || !plan.has_room_for_flush()
    }

    fn has_too_many_runs(&self) -> bool {
        let view = self.view();
        view.runs.len() >= policy::runs_max(&view.sizes(), self.cache_bytes)
    }

    /// Does one compaction, if one is due and has room. Returns whether there was one.
    fn compact(&self, tree: &Tree) -> lsm_tree::Result<bool> {
        let lsm = &tree.lsm;
        // No flush commits between the plan and the engine's choice of files. The filter then leaves the gate.
        self.shared.gate.enter(Writer::Compaction)?;
        let Some(plan) = self.plan(lsm) else { return Ok(false) };
        let mut activity = self.activity.lock();
        if self.shared.is_paused.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // A flush that has begun cannot wait, and the two do not fit together. It wakes the compactor when it ends.
        if activity.is_flushing && !plan.has_room_for_flush() {
            return Ok(false);
        }
        activity.running = Some(plan);
        activity.begun_count += 1;
        drop(activity);
        match plan.compaction {
            Compaction::Major => self.compact_all(lsm)?,
            Compaction::Leveled => lsm.compact(Arc::new(leveled()), SeqNo::MAX)?,
            Compaction::Young { level } => lsm.compact(Arc::new(PullDown(0, level)), SeqNo::MAX)?,
            Compaction::Purge => {
                // The engine commits nothing here, so flushes need not wait.
                self.shared.gate.leave(Writer::Compaction);
                self.purge(tree)?;
            }
        }
        Ok(true)
    }

    /// Does a major compaction, and records how much it has written.
    fn compact_all(&self, lsm: &AnyTree) -> lsm_tree::Result<()> {
        let header = self.shared.contents.lock().header.clone();
        let first_id = lsm.next_table_id();
        let compacted = lsm.major_compact(FILE_BYTES, SeqNo::MAX);
        let written_bytes = bytes_from(&self.directory, first_id);
        let mut contents = self.shared.contents.lock();
        // After a flush, the figure is about other rows.
        if Arc::ptr_eq(&contents.header, &header) {
            contents.measured_bytes = contents.measured_bytes.max(written_bytes);
        }
        compacted
    }

    fn plan(&self, lsm: &AnyTree) -> Option<Plan> {
        let version = lsm.current_version();
        // Asking the strategy changes nothing. The last argument says that no other compaction is running.
        let leveled_bytes = match leveled().choose(&version, lsm.tree_config(), &Default::default()) {
            Choice::Merge(input) => {
                Some(version.iter_tables().filter(|file| input.table_ids.contains(&file.id())).map(file_bytes).sum())
            }
            Choice::Move(_) | Choice::Drop(_) => Some(0),
            Choice::DoNothing => None,
        };
        let level_bytes = std::array::from_fn(|number| {
            let Some(level) = version.level(number) else { return 0 };
            level.iter().flat_map(|run| run.iter()).map(file_bytes).sum()
        });
        let first_own_id = self.first_own_id.load(Ordering::Relaxed);
        let free_bytes = (self.shared.free_bytes)();
        policy::choose_compaction(&DiskUsage {
            level_bytes,
            shared_bytes: version.iter_tables().filter(|file| file.id() < first_own_id).map(file_bytes).sum(),
            young_runs: version.l0().run_count(),
            has_too_many_runs: self.has_too_many_runs(),
            may_purge_gain: self.pass.lock().may_gain(self.view().index(), free_bytes),
            expected_bytes: self.expected_bytes(),
            leveled_bytes,
            free_bytes,
        })
    }

    /// The size that the files would have without garbage, if that is known.
    fn expected_bytes(&self) -> Option<u64> {
        let contents = self.shared.contents.lock().clone();
        let estimated_bytes = self.view().sizes().expected_bytes(contents.row_bytes?);
        Some(estimated_bytes.max(contents.measured_bytes))
    }
}

fn leveled() -> Leveled {
    Leveled::default().with_table_target_size(FILE_BYTES)
}
