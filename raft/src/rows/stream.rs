//! Rows in a snapshot, in the order of their tables and keys. Numbers are little-endian.
//!
//! A row is the length of its key (2 bytes), the length of its value (4 bytes), the key and the value. An empty value
//! removes a row. A record with an empty key has the id of the next table as its value (8 bytes), and id 0 is the end.

use std::io::{self, Read};

use super::header::{TableId, TablesHeader, Totals};
use super::merge::{Bytes, Change};

pub(super) type Row = (TableId, Change);

/// About how much is encoded at once.
const PIECE_BYTES: usize = 32 << 10;

const END: TableId = 0;

pub(super) fn write_rows(rows: impl Iterator<Item = io::Result<Row>>) -> impl Read {
    Writer { rows: Some(rows), table: END, piece: io::Cursor::default() }
}

struct Writer<I> {
    /// Gone after the end or an error. The end is not written after an error.
    rows: Option<I>,
    table: TableId,
    piece: io::Cursor<Vec<u8>>,
}

fn write_record(piece: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    piece.extend((key.len() as u16).to_le_bytes());
    piece.extend((value.len() as u32).to_le_bytes());
    piece.extend_from_slice(key);
    piece.extend_from_slice(value);
}

impl<I: Iterator<Item = io::Result<Row>>> Read for Writer<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.piece.read(buffer)?;
        let Some(mut rows) = self.rows.take_if(|_| count == 0 && !buffer.is_empty()) else { return Ok(count) };
        self.piece.set_position(0);
        let piece = self.piece.get_mut();
        piece.clear();
        while piece.len() < PIECE_BYTES {
            let Some((table, (key, value))) = rows.next().transpose()? else {
                write_record(piece, &[], &END.to_le_bytes());
                return self.piece.read(buffer);
            };
            if std::mem::replace(&mut self.table, table) != table {
                write_record(piece, &[], &table.to_le_bytes());
            }
            write_record(piece, &key, value.as_deref().unwrap_or_default());
        }
        self.rows = Some(rows);
        self.piece.read(buffer)
    }
}

/// Reads rows, and checks that they are in order and are those of the outline. Stop at the first error.
pub(crate) fn read_rows(outline: &TablesHeader, stream: &mut dyn Read) -> impl Iterator<Item = io::Result<Row>> {
    let stream = io::BufReader::with_capacity(PIECE_BYTES, stream);
    let mut reader = Reader { outline, stream, table: END, key: Bytes::default(), counted: (0, 0), record: Vec::new() };
    std::iter::from_fn(move || reader.step().transpose()).fuse()
}

struct Reader<'a, R> {
    outline: &'a TablesHeader,
    stream: R,
    table: TableId,
    key: Bytes,
    /// The rows so far, and their bytes.
    counted: (u64, u64),
    record: Vec<u8>,
}

impl<R: Read> Reader<'_, R> {
    /// Returns the length of the key.
    fn read_record(&mut self) -> io::Result<usize> {
        let mut lengths = [0; 6];
        self.stream.read_exact(&mut lengths)?;
        let [low, high, value @ ..] = lengths;
        let key_bytes = usize::from(u16::from_le_bytes([low, high]));
        let bytes = key_bytes.saturating_add(u32::from_le_bytes(value) as usize);
        self.record.clear();
        // In steps, so that a wrong length allocates no more than the stream has.
        while self.record.len() < bytes {
            let read = self.record.len();
            self.record.resize(bytes.min(read + PIECE_BYTES), 0);
            self.stream.read_exact(&mut self.record[read..])?;
        }
        Ok(key_bytes)
    }

    fn step(&mut self) -> io::Result<Option<Row>> {
        loop {
            let key_bytes = self.read_record()?;
            let (key, value) = self.record.split_at(key_bytes);
            if !key.is_empty() {
                require(self.table != END && *self.key < *key, "its rows are out of order")?;
                require(!value.is_empty() || !self.outline.is_full(), "a row has no value")?;
                self.counted = (self.counted.0 + 1, self.counted.1 + Totals::row_bytes(key, value));
                self.key = key.into();
                return Ok(Some((self.table, (self.key.clone(), (!value.is_empty()).then(|| value.into())))));
            }
            let table = value.try_into().map_or(TableId::MAX, TableId::from_le_bytes);
            if table == END {
                let Totals { rows, bytes, .. } = self.outline.totals();
                return require(!self.outline.is_full() || self.counted == (rows, bytes), "it lacks rows")
                    .map(|()| None);
            }
            require(table > self.table && self.outline.tables.contains_key(&table), "it has rows of an unknown table")?;
            (self.table, self.key) = (table, Bytes::default());
        }
    }
}

pub(super) fn require(holds: bool, otherwise: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::new(io::ErrorKind::InvalidData, otherwise)) }
}
