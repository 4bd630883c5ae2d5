//! The callers that wait for their commands to be applied. Every wait ends, and abandoned ones are freed.

mod untaken;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, MutexGuard};

use tokio::sync::oneshot;
use traitwire::sync::Mutex;

use self::untaken::{Delivery, UNTAKEN_BYTES_MAX, Untaken};
use super::outcome::{CommandOutcome, EntryOutcome};
use crate::services::raft::Term;
use crate::services::rsm::{BATCH_REPLY_BYTES, BatchOutcome, ReplyErr};
use crate::shared::batched_oneshot::Answer;

/// The greatest number of waiting callers.
const WAITERS_MAX: usize = 65_536;

/// The greatest number of entries that wait behind the first of their batch. Quotas count calls, not entries.
const BATCHED_MAX: usize = 8_192;

/// The outcome of each entry of a caller, or why the wait has ended early.
type Outcomes = Result<Vec<BatchOutcome>, ReplyErr>;

/// The same on its way to the caller.
type Sent = Result<Delivery, ReplyErr>;

/// The waiting callers. Each waits for one entry or for consecutive ones, and is known by the id of the first.
#[derive(Clone, Default)]
pub(in crate::rsm) struct Waiters(Arc<Mutex<WaiterTable>>);

#[derive(Default)]
struct WaiterTable {
    /// The callers by the id of their first entry.
    by_id: HashMap<u64, Waiter, BuildHasherDefault<IdHasher>>,
    /// The key in `by_id` of the caller whose batch is partly applied.
    unfinished: Option<u64>,
    /// What counts against [`BATCHED_MAX`].
    batched: usize,
    /// The node is stopping, and no caller may begin to wait.
    closed: bool,
    untaken: Arc<Untaken>,
}

impl WaiterTable {
    /// The key in `by_id` of the caller that waits for this entry next, if any does. The entry either continues the
    /// batch that is partly applied, or is the first of its caller, and so has the key as its id.
    fn find_waiting_for(&self, entry_id: u64) -> Option<u64> {
        let expects_entry = |key: u64| self.by_id.get(&key).is_some_and(|waiter| waiter.next_id() == entry_id);
        // The entry need not continue the unfinished batch: another leader may have replaced the rest of that.
        if let Some(unfinished) = self.unfinished
            && expects_entry(unfinished)
        {
            return Some(unfinished);
        }
        if expects_entry(entry_id) { Some(entry_id) } else { None }
    }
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

/// A caller that waits for one entry, or for a batch of consecutive ones.
struct Waiter {
    /// The term of the entries, once it is known.
    term: Option<Term>,
    /// The ids of the entries, in the order of the log.
    ids: Vec<u64>,
    /// The outcomes so far, and their size.
    outcomes: Vec<BatchOutcome>,
    bytes: usize,
    sender: Answer<Sent>,
}

impl Waiter {
    /// The id of the first entry that has no outcome yet.
    fn next_id(&self) -> u64 {
        self.ids[self.outcomes.len()]
    }

    /// Adds the outcome of the next entry. Once the batch's reply is full, further replies are omitted. Refusals stay:
    /// they are short, and a caller cannot tell from an omission that its command has not run.
    fn add_outcome(&mut self, outcome: CommandOutcome) {
        let has_run = matches!(outcome, CommandOutcome::Reply(_) | CommandOutcome::Repeated(_));
        let is_omitted = has_run && self.bytes >= BATCH_REPLY_BYTES;
        let outcome = if is_omitted { BatchOutcome::Omitted } else { outcome.for_caller().into() };
        self.bytes += outcome.bytes();
        self.outcomes.push(outcome);
    }

    fn has_all_outcomes(&self) -> bool {
        self.outcomes.len() == self.ids.len()
    }
}

/// What a waiting caller holds. Dropping it ends the wait.
pub(in crate::rsm) struct Registration {
    waiters: Waiters,
    /// The id of the caller's first entry.
    id: u64,
    /// The number of its other entries.
    batched: usize,
    outcomes: oneshot::Receiver<Sent>,
}

/// Why a caller cannot begin to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum WaitRefused {
    /// The node is stopping.
    Closed,
    /// Too many callers or entries are waiting.
    Full,
}

impl Waiters {
    fn lock(&self) -> MutexGuard<'_, WaiterTable> {
        // A panic under this lock leaves nothing half done.
        self.0.lock()
    }

    /// Begins to wait for the entries with these ids, of which there is at least one. This must happen before the
    /// entries can be applied.
    pub(in crate::rsm) fn register(&self, ids: Vec<u64>) -> Result<Registration, WaitRefused> {
        let mut table = self.lock();
        if table.closed {
            return Err(WaitRefused::Closed);
        }
        let id = ids[0];
        let batched = ids.len() - 1;
        if table.by_id.len() >= WAITERS_MAX || table.batched + batched > BATCHED_MAX {
            return Err(WaitRefused::Full);
        }
        let (sender, outcomes) = oneshot::channel();
        // An `Answer` remembers the caller's runtime, so that the callers of one runtime can be woken together.
        let sender = Answer::new(sender);
        table.by_id.insert(id, Waiter { term: None, outcomes: Vec::with_capacity(ids.len()), ids, bytes: 0, sender });
        table.batched += batched;
        Ok(Registration { waiters: self.clone(), id, batched, outcomes })
    }

    /// Notes the term in which a caller's entries were appended, for [`Waiters::end_up_to`]. `id` is that of the first.
    pub(in crate::rsm) fn entry_has_term(&self, id: u64, term: Term) {
        if let Some(waiter) = self.lock().by_id.get_mut(&id) {
            waiter.term = Some(term);
        }
    }

    /// Passes the outcomes of applied entries to their callers, in the order of the log. A reply is parsed only if a
    /// caller waits for it.
    pub(in crate::rsm) fn resolve(&self, applied: Vec<EntryOutcome>) {
        let mut table = self.lock();
        let mut finished = Vec::new();
        for EntryOutcome { id: entry_id, outcome } in applied {
            let Some(key) = table.find_waiting_for(entry_id) else { continue };
            let Entry::Occupied(mut waiter) = table.by_id.entry(key) else { continue };
            waiter.get_mut().add_outcome(outcome);
            if waiter.get().has_all_outcomes() {
                let Waiter { sender, outcomes, bytes, .. } = waiter.remove();
                finished.push((sender, Ok(table.untaken.deliver(outcomes, bytes))));
                table.unfinished = None;
            } else {
                table.unfinished = Some(key);
            }
        }
        // The callers are woken without the lock, which each needs to end its registration.
        drop(table);
        Answer::send_all(finished);
    }

    /// Waits until the callers have taken enough of their replies, so that more may be made.
    pub(in crate::rsm) async fn wait_for_callers(&self) {
        let untaken = Arc::clone(&self.lock().untaken);
        untaken.wait_for_callers().await;
    }

    /// Ends the wait for entries that did not get into the log. `id` is that of the first.
    pub(in crate::rsm) fn refuse(&self, id: u64, why: ReplyErr) {
        if let Some(waiter) = self.lock().by_id.remove(&id) {
            waiter.sender.send(Err(why));
        }
    }

    /// Ends all waits for entries up to a term, in which this node no longer leads. It cannot know what becomes of
    /// them.
    pub(in crate::rsm) fn end_up_to(&self, term: Term, why: &ReplyErr) {
        let ended: Vec<_> = {
            let mut table = self.lock();
            let is_over = |_: &u64, waiter: &mut Waiter| waiter.term.is_some_and(|entry_term| entry_term <= term);
            table.by_id.extract_if(is_over).collect()
        };
        for (_, waiter) in ended {
            waiter.sender.send(Err(why.clone()));
        }
    }

    /// Ends all waits, and allows no new ones.
    pub(in crate::rsm) fn close(&self, why: &ReplyErr) {
        let ended = {
            let mut table = self.lock();
            table.closed = true;
            std::mem::take(&mut table.by_id)
        };
        for (_, waiter) in ended {
            waiter.sender.send(Err(why.clone()));
        }
    }

    /// The number of entries for which callers wait.
    pub(in crate::rsm) fn len(&self) -> usize {
        let table = self.lock();
        table.by_id.len() + table.batched
    }
}

impl Registration {
    /// Waits for the outcomes of the entries. `None` if the node has stopped.
    pub(in crate::rsm) async fn outcomes(&mut self) -> Option<Outcomes> {
        (&mut self.outcomes).await.ok().map(take)
    }
}

fn take(sent: Sent) -> Outcomes {
    sent?.take().ok_or_else(|| {
        let message = format!(
            "the command has run, but its reply was dropped: more than {UNTAKEN_BYTES_MAX} bytes of replies were \
             waiting for their callers"
        );
        // With a request id or a key, the caller gets the stored reply by asking again.
        ReplyErr::NoAnswer { message, submitted: true, cause: None }
    })
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.waiters.lock();
        table.by_id.remove(&self.id);
        table.batched -= self.batched;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rsm::outcome::Outcome;

    fn lost() -> ReplyErr {
        ReplyErr::WrongLeader { leader: None, submitted: true }
    }

    /// Applies entries, each with its id as its reply, after this many spaces.
    fn apply(waiters: &Waiters, ids: &[u64], spaces: usize) {
        let reply = |id: u64| CommandOutcome::Reply(format!("[{}{id}]", " ".repeat(spaces)));
        waiters.resolve(ids.iter().map(|id| EntryOutcome { id: *id, outcome: reply(*id) }).collect());
    }

    fn replies(place: &mut Registration) -> Result<Vec<Option<u64>>, ReplyErr> {
        let id = |reply: Outcome| serde_json::from_str::<[u64; 1]>(reply.unwrap().get()).unwrap()[0];
        let outcomes = take(place.outcomes.try_recv().expect("the wait has ended"))?;
        Ok(outcomes.into_iter().map(|outcome| outcome.into_result().map(id)).collect())
    }

    #[test]
    fn every_wait_ends_and_abandoned_ones_are_freed() {
        let waiters = Waiters::default();
        let [mut one, mut two, three] = [1, 2, 3].map(|id| waiters.register(vec![id]).unwrap());
        waiters.entry_has_term(1, 4);
        waiters.entry_has_term(2, 5);
        waiters.end_up_to(4, &lost());
        assert_eq!(replies(&mut one), Err(lost()));
        apply(&waiters, &[2], 0);
        assert_eq!(replies(&mut two), Ok(vec![Some(2)]));
        drop(three);
        assert_eq!(waiters.len(), 0);
        let mut four = waiters.register(vec![4]).unwrap();
        waiters.close(&lost());
        assert_eq!(replies(&mut four), Err(lost()));
        assert_eq!(waiters.register(vec![5]).err(), Some(WaitRefused::Closed));
    }

    #[test]
    fn a_batch_gets_only_its_own_outcomes() {
        for step in 1..=7 {
            let waiters = Waiters::default();
            let [mut cut, mut whole] = [[1, 2, 3], [4, 5, 6]].map(|ids| waiters.register(ids.into()).unwrap());
            waiters.entry_has_term(1, 1);
            // Another leader has replaced the entry with id 3.
            [8, 1, 2, 9, 4, 5, 6].chunks(step).for_each(|ids| apply(&waiters, ids, 0));
            assert_eq!(replies(&mut whole), Ok(vec![Some(4), Some(5), Some(6)]));
            waiters.end_up_to(1, &lost());
            assert_eq!(replies(&mut cut), Err(lost()));
        }
    }

    #[test]
    fn a_full_reply_omits_the_remaining_outcomes() {
        let waiters = Waiters::default();
        let mut place = waiters.register(vec![1, 2, 3]).unwrap();
        apply(&waiters, &[1, 2, 3], BATCH_REPLY_BYTES / 2);
        assert_eq!(replies(&mut place), Ok(vec![Some(1), Some(2), None]));

        let mut place = waiters.register(vec![4, 5]).unwrap();
        apply(&waiters, &[4], BATCH_REPLY_BYTES);
        waiters.resolve(vec![EntryOutcome { id: 5, outcome: CommandOutcome::Error(ReplyErr::TooManyUnanswered) }]);
        let last = take(place.outcomes.try_recv().unwrap()).unwrap().pop().unwrap();
        assert_eq!(last.into_result().unwrap().err(), Some(ReplyErr::TooManyUnanswered), "a refusal is never omitted");
    }

    #[test]
    fn batches_leave_room_for_single_commands() {
        let waiters = Waiters::default();
        let full = waiters.register(vec![1; BATCHED_MAX + 1]).unwrap();
        assert_eq!(waiters.register(vec![2, 3]).err(), Some(WaitRefused::Full));
        assert!(waiters.register(vec![2]).is_ok());
        drop(full);
        assert!(waiters.register(vec![2, 3]).is_ok());
    }
}
