//! Which outcomes a batch keeps while it waits for its other commands or queries.
//!
//! No budget counts them until the batch is answered, and thousands of batches can wait. So only the outcomes that end
//! the wait may go beyond [`BATCH_REPLY_BYTES`]. A client repeats alone what was omitted, and gets the stored reply.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde_json::value::RawValue;

use crate::services::rsm::{BATCH_REPLY_BYTES, BatchOutcome, ReplyErr};

/// A longer error is that of a method.
const REFUSAL_BYTES_MAX: usize = 1 << 10;

#[derive(Default)]
pub(crate) struct BatchRoom {
    kept_bytes: usize,
}

impl BatchRoom {
    /// The outcome, or its omission. `is_last` says that the batch waits for nothing more.
    pub(crate) fn keep(&mut self, outcome: BatchOutcome, is_last: bool) -> BatchOutcome {
        let bytes = outcome.bytes();
        // A caller could not tell from an omission that its command has not run.
        let may_be_refusal = matches!(outcome, BatchOutcome::Error(_)) && bytes <= REFUSAL_BYTES_MAX;
        if !may_be_refusal && !has_room(self.kept_bytes, bytes, is_last) {
            return BatchOutcome::Omitted;
        }
        self.kept_bytes += bytes;
        outcome
    }

    /// Runs calls side by side, and returns their outcomes in order. The last one to end counts as that of the batch.
    pub(crate) async fn join<F>(&mut self, calls: impl Iterator<Item = F>) -> Vec<BatchOutcome>
    where
        F: Future<Output = Result<Box<RawValue>, ReplyErr>>,
    {
        let mut running: FuturesUnordered<_> =
            calls.enumerate().map(|(place, call)| call.map(move |result| (place, result))).collect();
        let mut outcomes = vec![BatchOutcome::Omitted; running.len()];
        while let Some((place, result)) = running.next().await {
            outcomes[place] = self.keep(result.into(), running.is_empty());
        }
        outcomes
    }

    /// Whether further replies would be omitted.
    pub(crate) fn is_full(&self) -> bool {
        !has_room(self.kept_bytes, 0, true)
    }
}

fn has_room(kept_bytes: usize, bytes: usize, is_last: bool) -> bool {
    if is_last { kept_bytes < BATCH_REPLY_BYTES } else { kept_bytes + bytes <= BATCH_REPLY_BYTES }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_still_waits_keeps_no_long_reply() {
        for (kept_kib, kib, is_last, expected) in [
            (0, 128, false, true),
            (0, 3_000, false, false),
            (100, 29, false, false),
            (100, 3_000, true, true),
            (128, 1, true, false),
        ] {
            assert_eq!(has_room(kept_kib << 10, kib << 10, is_last), expected, "{kept_kib} {kib} {is_last}");
        }
    }
}
