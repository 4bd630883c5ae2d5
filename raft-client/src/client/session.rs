//! The session of a client, which knows the commands that are under way.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, MutexGuard};

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use traitwire::sync::{Mutex, OnDemand};

use crate::rules;
use crate::services::rsm::Ticket;
use crate::services::rsm::input::REPLIES_MAX;

/// The session that commands currently use, if one is open. A command that finds none opens one, while the others wait.
pub type Sessions = OnDemand<Arc<Session>>;

/// A session.
///
/// Invariant: no number is `REPLIES_MAX` or more ahead of the oldest unanswered one. Otherwise later replies
/// could fill the session, and the nodes would refuse the oldest command forever.
pub struct Session {
    id: u64,
    numbers: Mutex<Numbers>,
    /// A permit for each number that may be used now.
    window: Semaphore,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The serial numbers of a session's commands.
struct Numbers {
    next: u64,
    /// The numbers of the commands without a reply.
    unanswered: BTreeSet<u64>,
    /// The commands in [`OpenRequestId::wait_for_older`], by the `answered_below` that they wait for. Dropping a sender
    /// wakes its command.
    waiting: BTreeMap<u64, Vec<oneshot::Sender<()>>>,
}

impl Numbers {
    /// The lowest number whose reply the client may still need.
    fn answered_below(&self) -> u64 {
        self.unanswered.first().copied().unwrap_or(self.next)
    }
}

impl Session {
    pub fn new(id: u64) -> Arc<Self> {
        let numbers = Numbers { next: 1, unanswered: BTreeSet::new(), waiting: BTreeMap::new() };
        Arc::new(Self { id, numbers: Mutex::new(numbers), window: Semaphore::new(REPLIES_MAX) })
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock()
    }

    /// The request id of the next command, unless that would be too far ahead.
    pub fn try_ticket(self: &Arc<Self>) -> Option<OpenRequestId> {
        self.window.try_acquire().ok().map(|permit| self.issue(permit))
    }

    /// Waits for the request id of the next command.
    pub async fn ticket(self: &Arc<Self>) -> OpenRequestId {
        self.issue(self.window.acquire().await.expect("the semaphore is never closed"))
    }

    /// Gives out the next number as a request id. It counts as unanswered until the result is dropped.
    fn issue(self: &Arc<Self>, permit: SemaphorePermit<'_>) -> OpenRequestId {
        // `OpenRequestId::drop` returns the permit once this command and all before it are answered.
        permit.forget();
        let mut numbers = self.numbers();
        let number = numbers.next;
        numbers.next = rules::number_after(number);
        numbers.unanswered.insert(number);
        let answered_below = numbers.answered_below();
        drop(numbers);
        OpenRequestId { request_id: Ticket { session: self.id, number, answered_below }, session: self.clone() }
    }
}

/// The request id of a command that is under way. Drop it once the reply has arrived or is no longer wanted, so that
/// the servers can forget the reply.
#[derive(Debug)]
pub struct OpenRequestId {
    request_id: Ticket,
    session: Arc<Session>,
}

/// The replies that a session keeps are limited in size. At the limit, the nodes accept only its oldest unanswered
/// command, and refuse the others with `TooManyUnanswered`. A refused command waits for older ones, and is sent again.
///
/// It keeps its number. With a new one it could run twice, because a proxy may still deliver a copy of the old request.
impl OpenRequestId {
    /// Lets the next copy acknowledge all replies that have arrived by now. Otherwise a command that has become the
    /// oldest would not say so, and could be refused forever.
    pub fn refresh(&mut self) {
        self.request_id.answered_below = self.session.numbers().answered_below();
    }

    /// Whether an older command was unanswered when this request id was issued or last refreshed.
    pub fn has_older(&self) -> bool {
        self.request_id.answered_below < self.request_id.number
    }

    /// Waits until the distance to the oldest unanswered command has halved since then: number 101 of a session at 1
    /// waits for 51, then for 76, and so on. So a command is the oldest after at most 12 refusals, and those behind a
    /// few large replies need not run one by one.
    pub async fn wait_for_older(&self) {
        let Ticket { number, answered_below, .. } = self.request_id;
        let wanted = number - number.saturating_sub(answered_below) / 2;
        let (sender, woken) = oneshot::channel();
        {
            let mut numbers = self.session.numbers();
            if numbers.answered_below() >= wanted {
                return;
            }
            numbers.waiting.entry(wanted).or_default().push(sender);
        }
        // The sender is dropped without a message.
        let _ = woken.await;
    }
}

impl Deref for OpenRequestId {
    type Target = Ticket;

    fn deref(&self) -> &Ticket {
        &self.request_id
    }
}

impl Drop for OpenRequestId {
    fn drop(&mut self) {
        let mut numbers = self.session.numbers();
        let before = numbers.answered_below();
        numbers.unanswered.remove(&self.request_id.number);
        // The window moves only with its oldest command. If 3 and 5 are unanswered, the reply to 5 frees nothing, and
        // the reply to 3 frees 3 and 4.
        let answered_below = numbers.answered_below();
        self.session.window.add_permits((answered_below - before) as usize);
        while let Some(waiting) = numbers.waiting.first_entry()
            && *waiting.key() <= answered_below
        {
            waiting.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn commands_wait_rather_than_crowd_out_the_oldest_one() {
        let session = Session::new(9);
        for _ in 0..3 {
            let oldest = session.ticket().await;
            // These are answered at once, while the oldest one has to be sent again.
            assert_eq!(std::iter::from_fn(|| session.try_ticket()).take(2 * REPLIES_MAX).count(), REPLIES_MAX - 1);
            let (next, ()) = tokio::join!(biased; session.ticket(), async { drop(oldest) });
            assert_eq!(next.answered_below, next.number);
        }
    }

    /// The nodes accept only the oldest command, as when each reply fills the session.
    #[tokio::test(start_paused = true)]
    async fn refused_commands_all_get_their_turn_after_a_few_copies() {
        let session = Session::new(9);
        let request_ids: Vec<_> = std::iter::from_fn(|| session.try_ticket()).collect();
        let commands = request_ids.into_iter().rev().map(|mut request_id| {
            tokio::spawn(async move {
                for refusals in 0.. {
                    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                    if !request_id.has_older() {
                        return refusals;
                    }
                    request_id.wait_for_older().await;
                    request_id.refresh();
                }
                unreachable!()
            })
        });
        let all = futures_util::future::try_join_all(commands);
        let refusals = tokio::time::timeout(std::time::Duration::from_secs(60), all).await.unwrap().unwrap();
        assert_eq!((refusals.len(), refusals.into_iter().max()), (REPLIES_MAX, Some(12)));
        assert!(session.numbers().waiting.is_empty());
    }

    #[test]
    fn a_ticket_says_which_replies_have_come() {
        let session = Session::new(9);
        let one = session.try_ticket().unwrap();
        let two = session.try_ticket().unwrap();
        assert_eq!((one.number, two.number, two.answered_below), (1, 2, 1));
        drop(one);
        assert_eq!(session.try_ticket().unwrap().answered_below, 2);
        drop(two);
        assert_eq!(session.try_ticket().unwrap().answered_below, 4);
    }
}
