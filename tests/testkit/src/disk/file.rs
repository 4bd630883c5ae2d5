//! The contents of one file: what readers see, and what would survive a power loss.

use std::ops::Range;

/// The unit in which written data survives a power loss.
const SECTOR_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(super) struct File {
    /// What readers see.
    bytes: Vec<u8>,
    /// What is certain to survive a power loss.
    durable: Vec<u8>,
    /// What was written since the last sync.
    pending: Vec<PendingWrite>,
    has_flipped: bool,
    /// Where the last two writes of anything but zeros were, the older one first.
    last_writes: [Range<usize>; 2],
}

#[derive(Debug)]
struct PendingWrite {
    offset: usize,
    bytes: Vec<u8>,
}

impl File {
    /// A file whose bytes are all durable.
    pub(super) fn synced(bytes: Vec<u8>) -> Self {
        Self { durable: bytes.clone(), bytes, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: usize) {
        write_into(&mut self.bytes, bytes, offset);
        self.pending.push(PendingWrite { offset, bytes: bytes.to_vec() });

        let range = offset..offset + bytes.len();
        let repeats_last_write = range == self.last_writes[1];
        let is_all_zeros = bytes.iter().all(|byte| *byte == 0);
        if !repeats_last_write && !is_all_zeros {
            self.last_writes = [self.last_writes[1].clone(), range];
        }
    }

    /// Whether a byte belongs to one of the last two writes.
    pub(super) fn is_recent(&self, offset: usize) -> bool {
        self.last_writes.iter().any(|range| range.contains(&offset))
    }

    pub(super) fn flip(&mut self, offset: usize, bit: u8) {
        self.has_flipped = true;
        self.bytes[offset] ^= 1 << bit;
        // The durable part is shorter if the file has grown since the last sync.
        if let Some(byte) = self.durable.get_mut(offset) {
            *byte ^= 1 << bit;
        }
    }

    pub(super) fn has_flipped(&self) -> bool {
        self.has_flipped
    }

    pub(super) fn sync(&mut self) {
        for write in self.pending.drain(..) {
            write_into(&mut self.durable, &write.bytes, write.offset);
        }
    }

    pub(super) fn lose_power(&mut self, random: &mut fastrand::Rng) {
        self.fail_sync(random);
        self.bytes.clone_from(&self.durable);
    }

    /// Makes some of the pending sectors durable, and forgets the others, so that no later sync saves them. Readers
    /// still see all of them, as they do in the page cache of Linux.
    pub(super) fn fail_sync(&mut self, random: &mut fastrand::Rng) {
        // Each sector survives with a chance of 0, 1/4, 2/4, 3/4 or 1. With a fixed chance of 1/2, ten sectors would
        // all survive, or all be lost, only once in 1,024 times each.
        let quarters = *random.choice([0, 1, 2, 3, 4].iter()).expect("there are some");
        for PendingWrite { offset, bytes } in std::mem::take(&mut self.pending) {
            // `start` and `end` are positions in `bytes`. A write of 600 bytes at 500 has the parts 0..12, 12..524 and
            // 524..600.
            let mut start = 0;
            while start < bytes.len() {
                let left_in_sector = SECTOR_BYTES - (offset + start) % SECTOR_BYTES;
                let end = (start + left_in_sector).min(bytes.len());
                let survives = random.u8(0..4) < quarters;
                if survives {
                    write_into(&mut self.durable, &bytes[start..end], offset + start);
                }
                start = end;
            }
        }
    }
}

/// Overwrites a part of a file, which grows if necessary. A gap is filled with zeros.
fn write_into(file: &mut Vec<u8>, bytes: &[u8], offset: usize) {
    let end = offset + bytes.len();
    if file.len() < end {
        file.resize(end, 0);
    }
    file[offset..end].copy_from_slice(bytes);
}
