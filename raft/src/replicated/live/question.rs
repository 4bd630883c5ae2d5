//! One live query with its arguments, and the answers that its subscribers have.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use traitwire::codegen::{StreamMemory, panic_error};
use traitwire::sync::Mutex;
use traitwire::{Bytes, RpcError, RpcResult};

/// How often a live query that reads the time is answered while the state does not change.
const TIMED_INTERVAL: Duration = Duration::from_secs(1);

/// What `cx.caller()` returns for a subscriber.
pub(in crate::replicated) type CallerName = Option<Arc<str>>;

/// The latest answer for a caller. `None` before the first.
pub(super) type Answers = watch::Receiver<Option<RpcResult<Bytes>>>;

/// What live queries need of a node or a local server.
pub(in crate::replicated) trait QuerySource: Send + Sync + 'static {
    /// Watches a number that grows whenever the state changes.
    fn changes(&self) -> watch::Receiver<u64>;

    /// The caller of the call that this task serves.
    fn current_caller(&self) -> CallerName;

    /// Answers a query, unless the state cannot be read at the moment.
    fn try_answer(&self, method: &str, arguments: &str, caller: &CallerName) -> Option<QueryAnswer>;
}

/// The answer to a query.
pub(in crate::replicated) struct QueryAnswer {
    pub(in crate::replicated) json: RpcResult<Bytes>,
    /// Whether the query has asked who calls. No other caller gets that answer.
    pub(in crate::replicated) is_personal: bool,
    /// Whether the query has read the time. Its answer may then change although the state does not.
    pub(in crate::replicated) has_read_time: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QuestionKey {
    pub(super) method: &'static str,
    pub(super) arguments: Arc<str>,
}

pub(super) struct Question {
    pub(super) key: QuestionKey,
    audience: Mutex<Audience>,
}

#[derive(Default)]
struct Audience {
    callers: BTreeMap<CallerName, Subscribers>,
    /// The answer that all callers have, unless it is personal.
    shared: Option<RpcResult<Bytes>>,
    /// The room for that answer.
    memory: StreamMemory,
    /// The state had changed this often when the last round over the callers began. `None` if one is owed.
    change_count: Option<u64>,
    /// Set if an answer depends on the time.
    expires_at: Option<Instant>,
}

/// Those with the same caller.
struct Subscribers {
    count: usize,
    answer: watch::Sender<Option<RpcResult<Bytes>>>,
    /// The room for their answer, if it is personal.
    memory: StreamMemory,
}

/// How far a round over the callers of a question has come.
pub(super) enum Run {
    Done {
        expires_at: Option<Instant>,
    },
    /// Each caller needs a run of its own.
    Personal {
        next_caller: CallerName,
    },
    /// The state cannot be read at the moment.
    Unreadable,
}

impl Subscribers {
    /// Wakes them only if the answer is news.
    fn deliver(&self, json: &RpcResult<Bytes>) {
        if self.answer.borrow().as_ref() != Some(json) {
            self.answer.send_replace(Some(json.clone()));
        }
    }
}

impl Audience {
    fn is_current(&self, change_count: u64, now: Instant) -> bool {
        self.change_count >= Some(change_count) && self.expires_at.is_none_or(|expires_at| now < expires_at)
    }

    /// Passes on what a run for this caller has given.
    fn deliver(&mut self, caller: &CallerName, answer: QueryAnswer) {
        if answer.has_read_time {
            self.expires_at.get_or_insert_with(|| Instant::now() + TIMED_INTERVAL);
        }
        if answer.is_personal {
            self.shared = None;
            self.memory.release();
            if let Some(subscribers) = self.callers.get_mut(caller) {
                let json = keep(answer.json, &mut subscribers.memory);
                subscribers.deliver(&json);
            }
        } else if self.shared.as_ref() != Some(&answer.json) {
            let is_answered = answer.json.is_ok();
            let json = keep(answer.json, &mut self.memory);
            // The next subscriber may find room, although the state is the same.
            if is_answered && json.is_err() {
                self.change_count = None;
            }
            self.deliver_to_all(json);
        }
    }

    fn deliver_to_all(&mut self, json: RpcResult<Bytes>) {
        for subscribers in self.callers.values_mut() {
            subscribers.memory.release();
            subscribers.deliver(&json);
        }
        self.shared = Some(json);
    }
}

/// Charges an answer to `memory` in place of the one before. If there is no room, the refusal becomes the answer.
fn keep(json: RpcResult<Bytes>, memory: &mut StreamMemory) -> RpcResult<Bytes> {
    memory.resize(json.as_ref().map_or(0, Bytes::len))?;
    // The copy has none of the spare room that the buffer of a long answer has.
    json.map(|json| Bytes::copy_from_slice(&json))
}

impl Question {
    /// A question whose answers are charged to the server of the current call.
    pub(super) fn new(key: QuestionKey) -> Self {
        Self { key, audience: Mutex::new(Audience { memory: StreamMemory::shared(), ..Audience::default() }) }
    }

    pub(super) fn join(&self, caller: &CallerName) -> Answers {
        let mut audience = self.audience.lock();
        let answer = watch::Sender::new(audience.shared.clone());
        let memory = StreamMemory::of_caller();
        let subscribers = audience.callers.entry(caller.clone()).or_insert(Subscribers { count: 0, answer, memory });
        subscribers.count += 1;
        subscribers.answer.subscribe()
    }

    pub(super) fn leave(&self, caller: &CallerName) {
        let mut audience = self.audience.lock();
        let Some(subscribers) = audience.callers.get_mut(caller) else { return };
        subscribers.count -= 1;
        if subscribers.count == 0 {
            audience.callers.remove(caller);
        }
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.audience.lock().callers.is_empty()
    }

    /// Ends the streams of all subscribers.
    pub(super) fn fail(&self, error: &RpcError) {
        let mut audience = self.audience.lock();
        audience.deliver_to_all(Err(error.clone()));
        audience.change_count = None;
    }

    /// Gives a new subscriber an answer of the present state. Returns `false` if that cannot be read at the moment.
    pub(super) fn bring_up_to_date(&self, caller: &CallerName, source: &dyn QuerySource) -> bool {
        let change_count = *source.changes().borrow();
        let mut audience = self.audience.lock();
        if audience.shared.is_some() && audience.is_current(change_count, Instant::now()) {
            return true;
        }
        let Some(answer) = self.answer(caller, source) else { return false };
        // The answers of other callers are as old as before, unless they get this one.
        if !answer.is_personal {
            audience.change_count = Some(change_count);
            audience.expires_at = None;
        }
        audience.deliver(caller, answer);
        true
    }

    /// Begins a round over the callers, unless their answers are of a state that has changed this often.
    pub(super) fn run_if_stale(&self, change_count: u64, now: Instant, source: &dyn QuerySource) -> Run {
        let mut audience = self.audience.lock();
        if audience.is_current(change_count, now) {
            return Run::Done { expires_at: audience.expires_at };
        }
        audience.change_count = Some(change_count);
        audience.expires_at = None;
        self.run_for_first(&mut audience, &None, source)
    }

    /// Goes on with a round.
    pub(super) fn run_from(&self, caller: &CallerName, source: &dyn QuerySource) -> Run {
        self.run_for_first(&mut self.audience.lock(), caller, source)
    }

    /// Runs the query for the first caller from this one on.
    fn run_for_first(&self, audience: &mut Audience, from: &CallerName, source: &dyn QuerySource) -> Run {
        let Some((caller, _)) = audience.callers.range(from..).next() else {
            return Run::Done { expires_at: audience.expires_at };
        };
        let caller = caller.clone();
        let Some(answer) = self.answer(&caller, source) else {
            audience.change_count = None;
            return Run::Unreadable;
        };
        let is_personal = answer.is_personal;
        audience.deliver(&caller, answer);
        let mut later = audience.callers.range((Bound::Excluded(&caller), Bound::Unbounded));
        match later.next() {
            Some((next_caller, _)) if is_personal => Run::Personal { next_caller: next_caller.clone() },
            Some(_) | None => Run::Done { expires_at: audience.expires_at },
        }
    }

    /// A panic ends only the streams of this caller. The query may have asked who that is before.
    fn answer(&self, caller: &CallerName, source: &dyn QuerySource) -> Option<QueryAnswer> {
        let answer = catch_unwind(AssertUnwindSafe(|| source.try_answer(self.key.method, &self.key.arguments, caller)));
        answer.unwrap_or_else(|panic| {
            let json = Err(panic_error("the handler", &panic));
            Some(QueryAnswer { json, is_personal: true, has_read_time: false })
        })
    }
}
