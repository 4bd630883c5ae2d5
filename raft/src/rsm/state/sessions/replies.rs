//! The replies that one session keeps until its client has them.

use std::collections::VecDeque;

use super::reply_text::ReplyText;
use crate::rsm::outcome::{NOT_RUN, REPLY_DROPPED};

/// The approximate memory that a reply takes beside its text. It decides when sessions end, so it never changes.
const REPLY_OVERHEAD: usize = 64;

/// A reply counts as if it had this length, so one that is no longer always keeps its text. It never changes either.
const COUNTED_TEXT_BYTES: usize = 64;

/// The queue shrinks once it has room for this many times its replies, so that a burst leaves no memory behind.
const SPARE_FACTOR_MAX: usize = 4;

/// The reply to a command.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct KeptReply {
    /// The serial number of the command in its session.
    pub(super) number: u64,
    pub(super) reply: ReplyText,
    /// The CRC-32 of the command. Snapshots of earlier versions lack it.
    pub(super) command_crc: Option<u32>,
}

impl KeptReply {
    /// About how much memory the reply takes.
    pub(super) fn bytes(&self) -> usize {
        self.reply.len() + REPLY_OVERHEAD
    }
}

/// Whether a node that is short of memory may drop the text of a reply. It must remember that a command has not run.
pub(super) fn is_droppable(reply: &str) -> bool {
    reply.len() > COUNTED_TEXT_BYTES && !reply.starts_with(NOT_RUN)
}

/// Replies in the order of their numbers. Nearly all arrive and leave in that order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Replies {
    queue: VecDeque<KeptReply>,
    /// The sum of [`KeptReply::bytes`].
    bytes: usize,
}

impl Replies {
    /// [`Replies::counted_bytes`] is at most this many times [`Replies::bytes`].
    pub(super) const COUNTED_PER_BYTE_MAX: usize = (REPLY_OVERHEAD + COUNTED_TEXT_BYTES).div_ceil(REPLY_OVERHEAD);

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Their size as it follows from their number, which is the same in every release.
    pub(super) fn counted_bytes(&self) -> usize {
        self.queue.len() * (REPLY_OVERHEAD + COUNTED_TEXT_BYTES)
    }

    /// The size of the replies from this number on.
    pub(super) fn bytes_from(&self, number: u64) -> usize {
        self.bytes - self.queue.range(..self.count_below(number)).map(KeptReply::bytes).sum::<usize>()
    }

    /// Drops the texts that may be dropped, and returns by how much the size has fallen.
    pub(super) fn drop_texts(&mut self) -> usize {
        let before = self.bytes;
        for kept in self.queue.iter_mut().filter(|kept| is_droppable(kept.reply.as_str())) {
            self.bytes -= kept.bytes();
            kept.reply = ReplyText::new(REPLY_DROPPED);
            self.bytes += kept.bytes();
        }
        before - self.bytes
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &KeptReply> {
        self.queue.iter()
    }

    /// The reply to the command with this serial number.
    pub(super) fn get(&self, number: u64) -> Option<&KeptReply> {
        self.queue.get(self.count_below(number)).filter(|kept| kept.number == number)
    }

    /// Adds a reply whose number is new.
    pub(super) fn add(&mut self, kept: KeptReply) {
        // Most sessions never have a second one.
        if self.queue.is_empty() {
            self.queue.reserve_exact(1);
        }
        self.bytes += kept.bytes();
        self.queue.insert(self.count_below(kept.number), kept);
    }

    /// Drops the replies below a number, and returns their size.
    pub(super) fn drop_below(&mut self, number: u64) -> usize {
        let freed = self.queue.drain(..self.count_below(number)).map(|kept| kept.bytes()).sum();
        self.bytes -= freed;
        // The reply to the next command needs room too.
        let needed = self.queue.len() + 1;
        if self.queue.capacity() > SPARE_FACTOR_MAX * needed {
            self.queue.shrink_to(2 * needed);
        }
        freed
    }

    /// How many replies have a lower number. This is also the position of the reply with this number.
    fn count_below(&self, number: u64) -> usize {
        // The number of a new command is usually the highest, and needs no search.
        if self.queue.back().is_none_or(|last| last.number < number) {
            return self.queue.len();
        }
        self.queue.partition_point(|kept| kept.number < number)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn replies_in_any_order_agree_with_a_map_and_leave_no_room_behind() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut replies = Replies::default();
        let mut model = BTreeMap::new();
        for step in 0..5_000 {
            let number = step + random.u64(..100);
            assert_eq!(replies.get(number), model.get(&number));
            if random.u8(..100) == 0 {
                let freed =
                    model.extract_if(..number, |_, _| true).map(|(_, kept)| KeptReply::bytes(&kept)).sum::<usize>();
                assert_eq!(replies.drop_below(number), freed);
            } else if replies.get(number).is_none() {
                let kept = KeptReply { number, reply: ReplyText::new(&step.to_string()), command_crc: None };
                replies.add(kept.clone());
                model.insert(number, kept);
            }
            assert!(replies.iter().eq(model.values()));
            assert_eq!(replies.bytes(), model.values().map(KeptReply::bytes).sum::<usize>());
            assert!(replies.queue.capacity() <= SPARE_FACTOR_MAX * (model.len() + 1));
        }
    }
}
