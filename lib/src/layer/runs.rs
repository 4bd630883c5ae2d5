//! The runs of one call, which layers may pass on more than once.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::call::Call;
use crate::error::{Executed, RpcResult};

/// Counts the runs that may take effect: all that have begun, except reads and those that were refused.
#[derive(Default)]
pub(crate) struct Runs(AtomicUsize);

/// A run that has begun. One that is dropped without its end stays counted, because it may still take effect.
pub(crate) struct Run<'a> {
    /// `None` for a read, which has no effect.
    counted_in: Option<&'a Runs>,
}

impl Runs {
    pub(crate) fn begin(&self, call: &Call) -> Run<'_> {
        if call.is_read_only() {
            return Run { counted_in: None };
        }
        self.0.fetch_add(1, Ordering::Relaxed);
        Run { counted_in: Some(self) }
    }
}

impl Run<'_> {
    /// Passes the result on. A refusal of this run promises nothing if another one may have taken effect.
    pub(crate) fn end(self, result: RpcResult<Bytes>) -> RpcResult<Bytes> {
        let Some(Runs(count)) = self.counted_in else { return result };
        match result {
            Err(error) if error.executed() == Executed::No => {
                let others = count.fetch_sub(1, Ordering::Relaxed) - 1;
                Err(if others > 0 { error.maybe_executed() } else { error })
            }
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::RpcError;

    #[test]
    fn a_refusal_speaks_for_all_runs() {
        let call = Call::new("order", "{}");
        let refused = || Err(RpcError::unavailable("busy").not_executed());
        // The results of earlier runs, where `None` is a run that has not ended.
        for (earlier, expected) in [
            (vec![], Executed::No),
            (vec![Some(refused()), Some(refused())], Executed::No),
            (vec![Some(Ok(Bytes::new()))], Executed::Unknown),
            (vec![Some(Err(RpcError::unavailable("no reply"))), Some(refused())], Executed::Unknown),
            (vec![None], Executed::Unknown),
        ] {
            let runs = Runs::default();
            for result in earlier.clone() {
                let run = runs.begin(&call);
                if let Some(result) = result {
                    let _ = run.end(result);
                }
            }
            let last = runs.begin(&call).end(refused());
            assert_eq!(last.map_err(|error| error.executed()), Err(expected), "{earlier:?}");
        }
    }
}
