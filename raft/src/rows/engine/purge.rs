//! Removes garbage one file at a time, and so needs little free disk, and little time between other compactions.
//!
//! A *purge* writes a file again without the records that nothing reads. The copy takes the place of the file in its
//! run. The engine cannot be told to do that, so the tree is reopened with a manifest of ours.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;

use lsm_tree::table::Writer as FileWriter;
use lsm_tree::{AbstractTree, InternalValue, Table as File};

use super::EngineInner;
use super::directory::FILES_NAME;
use super::manifest::ListedFile;
use super::policy::{self, GAIN_BYTES_MIN};
use super::tree::Tree;
use super::view::{EngineView, Run, file_bytes, find_record, table_of};
use crate::rows::base::BaseView;
use crate::rows::header::TablesHeader;
use crate::services::raft::Index;

/// One step reads about this much. Other compactions get their turn after it.
const STEP_BYTES: u64 = 256 << 20;

/// A file is written again only if at least this part of it is garbage.
const GARBAGE_PART_MIN: u64 = 16;

/// The level that a new file is said to be made for. The engine only records it.
const LEVEL: u8 = 0;

/// Where the purges stand in one round over all files.
#[derive(Default)]
pub(super) struct Pass {
    examined: BTreeSet<u64>,
    /// The index of the base when this pass began.
    began_at: Index,
    has_gained: bool,
    /// The index and the free disk after a pass that has gained nothing. Until one has grown, the next would neither.
    rests_at: Option<(Index, u64)>,
}

impl Pass {
    pub(super) fn may_gain(&self, index: Index, free_bytes: u64) -> bool {
        self.rests_at.is_none_or(|(rested_index, rested_bytes)| {
            index > rested_index || free_bytes >= rested_bytes.saturating_add(GAIN_BYTES_MIN)
        })
    }
}

/// Which records of a file are still read.
struct Survey {
    /// One for each record, in order.
    is_live: Vec<bool>,
    live_bytes: u64,
    all_bytes: u64,
}

impl EngineInner {
    /// Purges the next files of the pass. They are replaced when the tree is next reopened.
    pub(super) fn purge(&self, tree: &Tree) -> lsm_tree::Result<()> {
        let view = self.view();
        // A table that this lacks stays dropped, whatever flushes come meanwhile.
        let header = self.shared.contents.lock().header.clone();
        let mut pass = std::mem::take(&mut *self.pass.lock());
        if pass.examined.is_empty() {
            pass.began_at = view.index();
        }

        let files = self.files_to_examine(&view, &pass);
        let mut examined_count = 0;
        let mut replacements = Vec::new();
        for (position, file) in &files {
            let survey = self.survey(file, &view.runs[..*position], &view.runs[position + 1..], &header)?;
            let is_worthwhile = survey.all_bytes - survey.live_bytes >= survey.all_bytes.div_ceil(GARBAGE_PART_MIN);
            let output_bytes = (file_bytes(file) as f64 * survey.live_bytes as f64 / survey.all_bytes as f64) as u64;
            let has_room = policy::needed_bytes(output_bytes) <= (self.shared.free_bytes)();
            if is_worthwhile && has_room {
                let copy = self.copy_live_records(tree, file, &survey)?;
                pass.examined.extend(copy.as_ref().map(|copy| copy.id));
                replacements.push((file.id(), copy));
            } else if is_worthwhile && !replacements.is_empty() {
                // The files that are replaced so far may make the room.
                break;
            }
            pass.examined.insert(file.id());
            examined_count += 1;
        }

        pass.has_gained |= !replacements.is_empty();
        if examined_count == 0 {
            let is_fruitless = !pass.has_gained && pass.began_at == view.index();
            pass =
                Pass { rests_at: is_fruitless.then(|| (view.index(), (self.shared.free_bytes)())), ..Pass::default() };
        }
        *self.pass.lock() = pass;
        if !replacements.is_empty() {
            tree.purged.lock().extend(replacements);
            self.needs_reopening.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The files for the next step, each with the position of its run. The oldest come first: they have most garbage.
    fn files_to_examine<'v>(&self, view: &'v EngineView, pass: &Pass) -> Vec<(usize, &'v File)> {
        // Replacing a file that another base has too would free nothing.
        let first_own_id = self.first_own_id.load(Ordering::Relaxed);
        let mut files = Vec::new();
        let mut bytes = 0;
        for (position, run) in view.runs.iter().enumerate().rev() {
            for file in run.iter() {
                if bytes < STEP_BYTES && file.id() >= first_own_id && !pass.examined.contains(&file.id()) {
                    bytes += file_bytes(file);
                    files.push((position, file));
                }
            }
        }
        files
    }

    /// Finds the live records of a file between these runs. A tombstone is live while it has something to hide.
    fn survey(&self, file: &File, newer: &[Run], older: &[Run], header: &TablesHeader) -> lsm_tree::Result<Survey> {
        let mut survey = Survey { is_live: Vec::new(), live_bytes: 0, all_bytes: 0 };
        for record in file.scan()? {
            self.shared.check_open()?;
            let record = record?;
            let key = &record.key.user_key;
            let is_live = !header.has_dropped(table_of(key))
                && find_record(newer, key)?.is_none()
                && (!record.is_tombstone() || find_record(older, key)?.is_some());
            let bytes = (key.len() + record.value.len()) as u64;
            survey.is_live.push(is_live);
            survey.all_bytes += bytes;
            if is_live {
                survey.live_bytes += bytes;
            }
        }
        Ok(survey)
    }

    /// Writes the live records of a file to a new one, durably. `None` if it has none.
    fn copy_live_records(&self, tree: &Tree, file: &File, survey: &Survey) -> lsm_tree::Result<Option<ListedFile>> {
        if survey.live_bytes == 0 {
            return Ok(None);
        }
        let id = tree.lsm.get_next_table_id();
        let path = self.directory.join(FILES_NAME).join(id.to_string());
        let mut copy = FileWriter::new(path, id, LEVEL)?
            .use_data_block_size(tree.block_bytes)
            .use_partitioned_index()
            .use_partitioned_filter();
        for (record, is_live) in file.scan()?.zip(&survey.is_live) {
            self.shared.check_open()?;
            let record: InternalValue = record?;
            if *is_live {
                copy.write(record)?;
            }
        }
        let (id, checksum) = copy.finish()?.ok_or_else(|| io::Error::other("a file has lost its records"))?;
        // The scanner has added the file's sequence number to that of each record.
        Ok(Some(ListedFile { id, checksum: checksum.into_u128(), seqno: 0 }))
    }
}
