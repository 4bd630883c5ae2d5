//! The callers that wait for their commands to be applied. Every wait ends, and abandoned ones are freed.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use serde_json::value::RawValue;
use tokio::sync::oneshot;

use crate::services::raft::Term;
use crate::services::rsm::ReplyErr;

/// The greatest number of waiting callers.
const WAITERS_MAX: usize = 65_536;

/// The outcome of a command, for its caller.
pub(super) type Outcome = Result<Box<RawValue>, ReplyErr>;

/// The waiting callers, by the ids of their entries.
#[derive(Clone, Default)]
pub(super) struct Waiters(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    by_id: HashMap<u64, Waiter, BuildHasherDefault<IdHasher>>,
    /// The node is stopping, and no caller may begin to wait.
    closed: bool,
}

/// This node chooses the ids at random, so each is its own hash. The order is the same in every simulated run.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash << 8 | u64::from(*byte));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

struct Waiter {
    /// The term of the entry, once it is known.
    term: Option<Term>,
    sender: oneshot::Sender<Outcome>,
}

/// The place of a waiting caller. Dropping it ends the wait.
pub(super) struct Place {
    waiters: Waiters,
    id: u64,
    outcome: oneshot::Receiver<Outcome>,
}

/// Why there is no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoPlace {
    /// The node is stopping.
    Closed,
    /// Too many wait.
    Full,
}

impl Waiters {
    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic under this lock leaves nothing half done.
        self.0.lock()
    }

    /// Begins to wait. This must happen before the entry can be applied.
    pub(super) fn enter(&self, id: u64) -> Result<Place, NoPlace> {
        let mut state = self.lock();
        if state.closed {
            return Err(NoPlace::Closed);
        }
        if state.by_id.len() >= WAITERS_MAX {
            return Err(NoPlace::Full);
        }
        let (sender, outcome) = oneshot::channel();
        state.by_id.insert(id, Waiter { term: None, sender });
        Ok(Place { waiters: self.clone(), id, outcome })
    }

    /// Notes the term of an entry.
    pub(super) fn entry_has_term(&self, id: u64, term: Term) {
        if let Some(waiter) = self.lock().by_id.get_mut(&id) {
            waiter.term = Some(term);
        }
    }

    /// Ends the wait for an entry with its outcome, if a caller still waits.
    pub(super) fn resolve(&self, id: u64, outcome: impl FnOnce() -> Outcome) {
        let waiter = self.lock().by_id.remove(&id);
        if let Some(waiter) = waiter {
            // The caller may give up at this moment.
            let _left = waiter.sender.send(outcome());
        }
    }

    /// Ends all waits for entries up to a term, in which this node no longer leads. It cannot know what becomes of
    /// them.
    pub(super) fn end_up_to(&self, term: Term, why: &ReplyErr) {
        let ended: Vec<_> = {
            let mut state = self.lock();
            let is_over = |_: &u64, waiter: &mut Waiter| waiter.term.is_some_and(|it| it <= term);
            state.by_id.extract_if(is_over).collect()
        };
        for (_, waiter) in ended {
            let _left = waiter.sender.send(Err(why.clone()));
        }
    }

    /// Ends all waits, and allows no new ones.
    pub(super) fn close(&self, why: &ReplyErr) {
        let ended = {
            let mut state = self.lock();
            state.closed = true;
            std::mem::take(&mut state.by_id)
        };
        for (_, waiter) in ended {
            let _left = waiter.sender.send(Err(why.clone()));
        }
    }

    /// The number of waiting callers.
    pub(super) fn len(&self) -> usize {
        self.lock().by_id.len()
    }
}

impl Place {
    /// Waits for the outcome of the entry. `None` if the node has ended.
    pub(super) async fn outcome(&mut self) -> Option<Outcome> {
        (&mut self.outcome).await.ok()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.waiters.lock().by_id.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost() -> ReplyErr {
        ReplyErr::WrongLeader { leader: None, submitted: true }
    }

    #[tokio::test]
    async fn every_wait_ends_and_abandoned_ones_are_freed() {
        let waiters = Waiters::default();
        let (mut one, mut two, three) =
            (waiters.enter(1).unwrap(), waiters.enter(2).unwrap(), waiters.enter(3).unwrap());
        waiters.entry_has_term(1, 4);
        waiters.entry_has_term(2, 5);
        waiters.end_up_to(4, &lost());
        assert_eq!(one.outcome().await.unwrap().unwrap_err(), lost());
        waiters.resolve(2, || Ok(RawValue::from_string("7".into()).unwrap()));
        assert_eq!(two.outcome().await.unwrap().unwrap().get(), "7");
        drop(three);
        assert_eq!(waiters.len(), 0);
        let mut four = waiters.enter(4).unwrap();
        waiters.close(&lost());
        assert_eq!(four.outcome().await.unwrap().unwrap_err(), lost());
        assert_eq!(waiters.enter(5).err(), Some(NoPlace::Closed));
    }
}
