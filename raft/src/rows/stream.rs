//! The rows in a snapshot, sorted by table and key. Numbers are little-endian.
//!
//! A record is the length of its key (2 bytes), the length of its value (4 bytes), the key and the value. No encoded
//! key and no CBOR is empty, which leaves room for two special records:
//!
//! - With an empty value, a record is a tombstone.
//! - With an empty key, its value is the id of the next table (8 bytes). The id 0 ends the stream.

use std::io::{self, BufRead, Read};

use super::header::{TableId, TablesHeader};
use super::key_range::Bytes;
use super::merge::Change;
use super::totals::Totals;

/// A change with the id of its table.
pub(super) type TableChange = (TableId, Change);

/// The longest value, as CBOR: 32 MiB.
#[cfg_attr(not(feature = "tables"), expect(unreachable_pub, reason = "the feature exports it"))]
pub const VALUE_BYTES_MAX: usize = 32 << 20;

/// About how much is encoded or read at once.
const PIECE_BYTES: usize = 32 << 10;

/// The two lengths with which a record begins take this much.
const LENGTHS_BYTES: usize = 6;

/// The id that ends the stream. No table has it.
const END: TableId = 0;

/// Encodes sorted rows while the result is read.
pub(super) fn write_rows(rows: impl Iterator<Item = io::Result<TableChange>>) -> impl Read {
    RowWriter { rows: Some(rows), table: None, piece: io::Cursor::default(), large_value: io::Cursor::default() }
}

struct RowWriter<I> {
    /// `None` after the last row or an error.
    rows: Option<I>,
    /// The table of the last row.
    table: Option<TableId>,
    /// Encoded records that wait to be read.
    piece: io::Cursor<Vec<u8>>,
    /// The value of the last record of the piece, if it is too large to be copied there.
    large_value: io::Cursor<Bytes>,
}

impl<I: Iterator<Item = io::Result<TableChange>>> RowWriter<I> {
    /// Replaces the piece, which has been read, by the next [`PIECE_BYTES`] or so of records. The last piece includes
    /// the end of the stream, and later calls do nothing.
    fn encode_next_piece(&mut self) -> io::Result<()> {
        // The rows are put back only if more may follow. After an error, the stream never gets its end, so no reader
        // takes it for complete.
        let Some(mut rows) = self.rows.take() else { return Ok(()) };
        // This frees the last large value before the next one is read.
        self.large_value = io::Cursor::default();
        self.piece.set_position(0);
        let piece = self.piece.get_mut();
        piece.clear();
        while piece.len() < PIECE_BYTES {
            let Some(row) = rows.next() else {
                write_table_id(piece, END);
                return Ok(());
            };
            let (table, (key, value)) = row?;
            if self.table != Some(table) {
                self.table = Some(table);
                write_table_id(piece, table);
            }
            let value = value.unwrap_or_default();
            write_record_head(piece, &key, value.len());
            if value.len() > PIECE_BYTES {
                self.large_value = io::Cursor::new(value);
                break;
            }
            piece.extend_from_slice(&value);
        }
        self.rows = Some(rows);
        Ok(())
    }
}

impl<I: Iterator<Item = io::Result<TableChange>>> Read for RowWriter<I> {
    /// Reads from the current piece, and encodes the next one once that is used up. Returns 0 after the last piece.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = (&mut self.piece).chain(&mut self.large_value).read(buffer)?;
        if count > 0 || buffer.is_empty() {
            return Ok(count);
        }
        self.encode_next_piece()?;
        self.piece.read(buffer)
    }
}

fn write_table_id(piece: &mut Vec<u8>, table: TableId) {
    write_record_head(piece, &[], size_of::<TableId>());
    piece.extend(table.to_le_bytes());
}

/// Appends a record up to its value. Its lengths fit their fields, because a key has at most 32 KiB, and a value 32
/// MiB.
fn write_record_head(piece: &mut Vec<u8>, key: &[u8], value_bytes: usize) {
    piece.extend((key.len() as u16).to_le_bytes());
    piece.extend((value_bytes as u32).to_le_bytes());
    piece.extend_from_slice(key);
}

/// Decodes rows, and checks that they are sorted and agree with the header. The caller must stop at the first error.
pub(crate) fn read_rows(header: &TablesHeader, stream: &mut dyn Read) -> impl Iterator<Item = io::Result<TableChange>> {
    let mut reader = RowReader::new(header, stream);
    std::iter::from_fn(move || reader.next_row().transpose()).fuse()
}

/// Checks rows as [`read_rows`] does, and holds no value in memory.
pub(crate) fn skip_rows(header: &TablesHeader, stream: &mut dyn Read) -> io::Result<()> {
    locate_rows(header, stream, |_table, _key, _offset| {})
}

/// Checks rows as [`skip_rows`] does, and tells `visit` the table, the key and the offset of each record.
pub(super) fn locate_rows(
    header: &TablesHeader,
    stream: &mut dyn Read,
    mut visit: impl FnMut(TableId, &[u8], u64),
) -> io::Result<()> {
    let mut reader = RowReader::new(header, stream);
    let mut offset = 0;
    let mut last_table = END;
    while let Some(value_bytes) = reader.next_key()? {
        // The writer names a table only before a row of it.
        if reader.table != last_table {
            last_table = reader.table;
            offset += (LENGTHS_BYTES + size_of::<TableId>()) as u64;
        }
        visit(reader.table, &reader.last_key, offset);
        reader.skip_value(value_bytes)?;
        offset += (LENGTHS_BYTES + reader.last_key.len() + value_bytes) as u64;
    }
    Ok(())
}

/// Reads the beginning of a record: the length of its key, and that of its value.
pub(super) fn read_lengths(stream: &mut impl Read) -> io::Result<(usize, usize)> {
    let mut lengths = [0; LENGTHS_BYTES];
    stream.read_exact(&mut lengths)?;
    let [key_low, key_high, value_length @ ..] = lengths;
    let key_bytes = usize::from(u16::from_le_bytes([key_low, key_high]));
    Ok((key_bytes, u32::from_le_bytes(value_length) as usize))
}

struct RowReader<'a, R> {
    header: &'a TablesHeader,
    stream: io::BufReader<R>,
    /// The table whose rows come next, or [`END`] before the first.
    table: TableId,
    /// The last key of that table, or no bytes before its first.
    last_key: Vec<u8>,
    /// Takes the next key. The two buffers take turns, so that a key needs no allocation.
    new_key: Vec<u8>,
    rows_read: u64,
    /// The size of the rows so far, as totals count it.
    bytes_read: u64,
}

impl<'a, R: Read> RowReader<'a, R> {
    fn new(header: &'a TablesHeader, stream: R) -> Self {
        let stream = io::BufReader::with_capacity(PIECE_BYTES, stream);
        Self { header, stream, table: END, last_key: Vec::new(), new_key: Vec::new(), rows_read: 0, bytes_read: 0 }
    }

    /// The next row or tombstone. `None` at the end of the stream.
    fn next_row(&mut self) -> io::Result<Option<TableChange>> {
        let Some(value_bytes) = self.next_key()? else { return Ok(None) };
        let is_tombstone = value_bytes == 0;
        let value = if is_tombstone { None } else { Some(Bytes::from_reader(&mut self.stream, value_bytes)?) };
        Ok(Some((self.table, (self.last_key[..].into(), value))))
    }

    /// Reads past a value. `io::copy` would copy it, and set up a buffer for each row.
    fn skip_value(&mut self, mut value_bytes: usize) -> io::Result<()> {
        while value_bytes > 0 {
            let buffered_bytes = match self.stream.fill_buf() {
                Ok(buffered) => buffered.len(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            if buffered_bytes == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let skipped_bytes = buffered_bytes.min(value_bytes);
            self.stream.consume(skipped_bytes);
            value_bytes -= skipped_bytes;
        }
        Ok(())
    }

    /// Reads up to the value of the next row or tombstone, and returns the length of that. Its key is then `last_key`.
    /// `None` at the end of the stream.
    fn next_key(&mut self) -> io::Result<Option<usize>> {
        loop {
            let (key_bytes, value_bytes) = read_lengths(&mut self.stream)?;
            if key_bytes > 0 {
                self.new_key.resize(key_bytes, 0);
                self.stream.read_exact(&mut self.new_key)?;
                self.accept_row(value_bytes)?;
                return Ok(Some(value_bytes));
            }

            // A record without a key holds the id of the next table.
            let mut id = [0; size_of::<TableId>()];
            require(value_bytes == id.len(), "it has rows of an unknown table")?;
            self.stream.read_exact(&mut id)?;
            let table = TableId::from_le_bytes(id);
            if table == END {
                self.check_complete()?;
                return Ok(None);
            }
            self.begin_table(table)?;
        }
    }

    /// Counts the row or tombstone with `new_key`. Fails if that is not above the last key, if no table has begun yet,
    /// or if a full snapshot has a tombstone.
    fn accept_row(&mut self, value_bytes: usize) -> io::Result<()> {
        require(self.table != END && self.last_key < self.new_key, "its rows are out of order")?;
        // So a wrong length allocates no more than a row may take.
        require(value_bytes <= VALUE_BYTES_MAX, "a row is too long")?;
        if self.header.is_full() {
            require(value_bytes > 0, "a row has no value")?;
        }
        self.rows_read += 1;
        self.bytes_read += Totals::row_bytes(&self.new_key, value_bytes);
        std::mem::swap(&mut self.last_key, &mut self.new_key);
        Ok(())
    }

    /// Moves on to the next table, which must have a higher id and be in the header.
    fn begin_table(&mut self, table: TableId) -> io::Result<()> {
        require(table > self.table && self.header.tables.contains_key(&table), "it has rows of an unknown table")?;
        self.table = table;
        self.last_key.clear();
        Ok(())
    }

    /// Checks that a full snapshot had as many rows and bytes as its header says. A checkpoint always passes, because
    /// the totals in its header also count the rows in the base.
    fn check_complete(&self) -> io::Result<()> {
        if !self.header.is_full() {
            return Ok(());
        }
        let totals = self.header.totals();
        require(self.rows_read == totals.rows && self.bytes_read == totals.bytes, "it lacks rows")
    }
}

/// Fails with `InvalidData`, which counts as damage, unless a condition holds.
pub(super) fn require(condition: bool, message: &str) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::new(io::ErrorKind::InvalidData, message)) }
}
