//! Reads the rows of a snapshot in its file, so that a node needs neither memory nor disk for them.
//!
//! They are sorted there. An index in memory has the first key of each *block* of records, and a read decodes a block.

use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::sync::Arc;

use super::damage::Damage;
use super::header::{TableId, TablesHeader};
use super::key_range::{Bytes, Direction, KeyRange};
use super::merge::{Change, Layer, change_bytes};
use super::meter;
use super::stream::{locate_rows, read_lengths};
use crate::storage::{SavedState, StorageError};

/// The file has a checksum for each piece of this size, so a smaller block would not be read any faster.
const BLOCK_BYTES_MIN: usize = 64 << 10;

/// Blocks are as large as it takes to keep the index within this.
const INDEX_BYTES_MAX: u64 = 4 << 20;

/// A larger value is read only when it is wanted. Until then, its *place* stands for it: [`PLACE`], its offset and its
/// length.
const INLINE_BYTES_MAX: usize = 32 << 10;

/// No CBOR begins with this byte.
const PLACE: u8 = 0xff;

/// The rows or changes of one snapshot, as a layer.
pub(super) struct SavedRows {
    file: SavedState,
    /// Sorted by table and key. Each table begins a new one.
    blocks: Vec<Block>,
    /// The length of all records.
    pub(super) bytes: u64,
    damage: Arc<Damage>,
}

struct Block {
    table: TableId,
    first_key: Bytes,
    /// Where its first record is in the state of the snapshot.
    offset: u64,
    record_count: usize,
}

impl SavedRows {
    /// Indexes the rows, which are the last `bytes` of a snapshot. This reads all of them once.
    pub(super) fn open(mut file: SavedState, header: &TablesHeader, bytes: u64) -> io::Result<Arc<Self>> {
        let start = file.seek(SeekFrom::End(-i64::try_from(bytes).map_err(io::Error::other)?))?;
        let mut blocks: Vec<Block> = Vec::new();
        locate_rows(header, &mut BufReader::with_capacity(BLOCK_BYTES_MIN, file.clone()), |table, key, offset| {
            let offset = start + offset;
            match blocks.last_mut() {
                Some(block) if block.table == table && offset - block.offset < block.bytes_min(bytes) => {
                    block.record_count += 1;
                }
                Some(_) | None => blocks.push(Block { table, first_key: key.into(), offset, record_count: 1 }),
            }
        })?;
        Ok(Arc::new(Self { file, blocks, bytes, damage: Arc::default() }))
    }

    /// The change of a row, if the snapshot has one. The inner `None` is a tombstone.
    pub(super) fn get(self: &Arc<Self>, table: TableId, key: &Bytes) -> io::Result<Option<Option<Bytes>>> {
        let only_key = KeyRange { start: key.clone(), end: KeyRange::successor(key) };
        match self.iter(table, &only_key, Direction::Forward).changes.next().transpose()? {
            Some((_, Some(stored))) => Ok(Some(Some(self.whole_value(stored)?))),
            Some((_, None)) => Ok(Some(None)),
            None => Ok(None),
        }
    }

    /// Iterates over the changes in a key range.
    pub(super) fn iter(self: &Arc<Self>, table: TableId, range: &KeyRange, direction: Direction) -> Layer {
        let blocks_up_to =
            |key: &Bytes| self.blocks.partition_point(|block| (block.table, &block.first_key[..]) <= (table, &key[..]));
        let first_of_table = self.blocks.partition_point(|block| block.table < table);
        // The range may begin within the last block that does not begin after it.
        let first = blocks_up_to(&range.start).saturating_sub(1).max(first_of_table);
        let positions = first..blocks_up_to(&range.end);

        let rows = self.clone();
        let range = range.clone();
        let changes = positions.flat_map(move |position| match rows.read_block(&rows.blocks[position]) {
            Ok(changes) => changes.into_iter().filter(|(key, _)| range.contains(key)).map(Ok).collect(),
            Err(error) => {
                rows.damage.note(&error);
                vec![Err(error)]
            }
        });
        let rows = self.clone();
        let complete = move |_key: &Bytes, stored| rows.whole_value(stored);
        Layer { changes: Box::new(direction.iterate(changes)), complete: Some(Box::new(complete)) }
    }

    /// The first error in reading the file, if there has been one.
    pub(super) fn damage(&self) -> Option<StorageError> {
        self.damage.get()
    }

    /// The records of a block, with a place for each large value.
    fn read_block(&self, block: &Block) -> io::Result<Vec<Change>> {
        let mut file = BufReader::with_capacity(BLOCK_BYTES_MIN, self.file_at(block.offset)?);
        let mut changes = Vec::with_capacity(block.record_count);
        for _ in 0..block.record_count {
            let (key_bytes, value_bytes) = read_lengths(&mut file)?;
            let key = Bytes::from_reader(&mut file, key_bytes)?;
            let value = if value_bytes == 0 {
                None
            } else if value_bytes <= INLINE_BYTES_MAX {
                Some(Bytes::from_reader(&mut file, value_bytes)?)
            } else {
                let offset = file.stream_position()?.to_le_bytes();
                file.seek_relative(value_bytes as i64)?;
                Some([&[PLACE][..], &offset, &value_bytes.to_le_bytes()].concat().into())
            };
            changes.push((key, value));
        }
        meter::note_scanned(changes.iter().map(change_bytes).sum::<u64>() as usize);
        Ok(changes)
    }

    /// The value of a row, from what [`SavedRows::read_block`] has for it.
    fn whole_value(&self, stored: Bytes) -> io::Result<Bytes> {
        let Some(mut place) = stored.strip_prefix(&[PLACE]) else { return Ok(stored) };
        let mut offset = [0; size_of::<u64>()];
        let mut length = [0; size_of::<usize>()];
        place.read_exact(&mut offset)?;
        place.read_exact(&mut length)?;
        let mut file = self.file_at(u64::from_le_bytes(offset))?;
        Bytes::from_reader(&mut file, usize::from_le_bytes(length)).inspect_err(|error| self.damage.note(error))
    }

    fn file_at(&self, offset: u64) -> io::Result<SavedState> {
        let mut file = self.file.clone();
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    }
}

impl Block {
    /// How much this block must cover of `all_bytes`: as large a part as its entry takes of the index.
    fn bytes_min(&self, all_bytes: u64) -> u64 {
        let entry_bytes = (size_of::<Self>() + self.first_key.len()) as u64;
        (all_bytes.saturating_mul(entry_bytes) / INDEX_BYTES_MAX).max(BLOCK_BYTES_MIN as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rows::header::{NeededBase, TableInfo};
    use crate::rows::merge::merge;
    use crate::rows::stream::write_rows;
    use crate::rows::totals::Totals;
    use crate::services::raft::SnapshotMeta;
    use crate::storage::wal::WalConfig;
    use crate::storage::{Identity, RealDisk, Wal};

    type Changes = BTreeMap<(TableId, Vec<u8>), Option<Vec<u8>>>;

    fn key(random: &mut fastrand::Rng) -> Vec<u8> {
        random.u16(..600).to_be_bytes().to_vec()
    }

    /// Saves a checkpoint with these changes of the tables 1 to 3, and reads them in place.
    fn saved(directory: &std::path::Path, changes: &Changes) -> Arc<SavedRows> {
        let info = || TableInfo { key: String::new(), totals: Totals::default(), gaps: Vec::new() };
        let tables = (1..=3).map(|id| (id, info())).collect();
        let header =
            TablesHeader { last_id: 3, tables, base: Some(NeededBase { number: 1, after: 1 }), splits_values: true };
        let records =
            changes.clone().into_iter().map(|((id, key), value)| Ok((id, (key.into(), value.map(Into::into)))));
        let mut rows = Vec::new();
        write_rows(records).read_to_end(&mut rows).unwrap();

        let disk = Arc::new(RealDisk::new(directory).unwrap());
        let identity = Identity { cluster: "test".to_owned(), node: 1 };
        let log = Wal::open(disk.clone(), identity, WalConfig { segment_bytes: 4_096, cache_bytes: 0 }).unwrap();
        let meta = SnapshotMeta { last_index: 2, last_term: 1, membership: Box::default() };
        log.storage.snapshots().save(&meta, &mut b"the plain state".chain(&rows[..])).unwrap();
        SavedRows::open(SavedState::open(&*disk, 2).unwrap(), &header, rows.len() as u64).unwrap()
    }

    #[test]
    fn rows_in_their_file_are_read_like_a_map() {
        let directory = tempfile::tempdir().unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let mut changes = Changes::new();
        for _ in 0..200 {
            let bytes = [0, 1, 3_000, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1][random.usize(..5)];
            let value = (bytes > 0).then(|| vec![random.u8(..PLACE); bytes]);
            changes.insert(([1, 3][random.usize(..2)], key(&mut random)), value);
        }
        let rows = saved(directory.path(), &changes);
        let plain = |value: Option<Bytes>| value.map(|bytes| bytes.to_vec());
        for round in 0..60 {
            let table = random.u64(1..=3);
            let start = key(&mut random);
            let found = rows.get(table, &start.clone().into()).unwrap();
            assert_eq!(found.map(plain).as_ref(), changes.get(&(table, start.clone())));

            let end = key(&mut random).max(start.clone());
            let direction = [Direction::Forward, Direction::Reverse][round % 2];
            let range = KeyRange { start: start.clone().into(), end: end.clone().into() };
            let found = merge(vec![rows.iter(table, &range, direction)], direction).map(Result::unwrap);
            let expected = direction.iterate(changes.range((table, start)..(table, end)));
            let expected = expected.map(|((_, key), value)| (key.clone(), value.clone()));
            assert!(found.map(|(key, value)| (key.to_vec(), plain(value))).eq(expected), "round {round}");
        }
    }
}
