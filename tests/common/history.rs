//! Records the calls of clients of a key-value service, and checks that the history is linearizable.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use traitwire::{KVError, KvClient, Version, async_trait};
use traitwire_checker::{CallId, History, Input, Outcome, Time, Verdict, check, search};

use super::wait::{PATIENCE, promised, until, within};

/// The steps of the check for one key. It needs a few per call, so this is enough for millions of calls.
const STEPS_MAX: u64 = 50_000_000;
/// Histories of up to this many calls are also checked by a search, as a second opinion. It is too slow for long ones.
const SEARCH_CALLS_MAX: usize = 3_000;
/// The search can take exponential time, so it gives up after this many steps. That does not fail the test.
const SEARCH_STEPS_MAX: u64 = 50_000;

/// How long a call may take before the test fails instead of hanging: longer than any fault of a test lasts.
const CALL_TIME_MAX: Duration = Duration::from_secs(100);

/// One history, written by any number of clients.
pub(crate) struct Recorder {
    started: Instant,
    record: Mutex<Record>,
    successful_puts: AtomicU64,
}

struct Record {
    history: History,
    /// The last time that was handed out, in nanoseconds since the start.
    latest: Time,
}

impl Recorder {
    /// For a store that is empty.
    pub(crate) fn new() -> Arc<Self> {
        Self::going_on_from(History::new())
    }

    /// For a store with the initial values of this history.
    pub(crate) fn going_on_from(history: History) -> Arc<Self> {
        let record = Mutex::new(Record { history, latest: 0 });
        Arc::new(Self { started: Instant::now(), record, successful_puts: AtomicU64::new(0) })
    }

    /// Wraps a client to record its calls.
    pub(crate) fn client(self: &Arc<Self>, id: u64, inner: impl KvClient + 'static) -> Arc<RecordedClient> {
        Arc::new(RecordedClient { id, inner: Arc::new(inner), recorder: Arc::clone(self) })
    }

    /// The history so far. A call that is in flight has no answer yet.
    pub(crate) fn history(&self) -> History {
        self.record().history.clone()
    }

    /// Waits until this many more puts have succeeded. It fails only if progress stops, however slow the machine is.
    pub(crate) async fn wait_for_puts(&self, count: u64) {
        let successes = || self.successful_puts.load(Ordering::Relaxed);
        let before = successes();
        for goal in before + 1..=before + count {
            let is_reached = async || (successes() >= goal).then_some(());
            until(PATIENCE, "another put to succeed", is_reached).await;
        }
    }

    /// The current time of the record.
    pub(crate) fn now(&self) -> Time {
        let mut record = self.record();
        self.tick(&mut record)
    }

    /// The sorted latencies of the calls that began between these moments. A call in flight counts as returning now.
    pub(crate) fn latencies(&self, from: Time, to: Time) -> Vec<Duration> {
        let now = self.now();
        let record = self.record();
        let operations = record.history.operations();
        // The calls are in the order in which they began.
        let first = operations.partition_point(|call| call.invoked < from);
        let mut latencies = Vec::new();
        for call in operations[first..].iter().take_while(|call| call.invoked < to) {
            let returned = match &call.completion {
                Some((at, _)) => *at,
                None => now,
            };
            latencies.push(Duration::from_nanos(returned - call.invoked));
        }
        // The clients need not wait for the sort.
        drop(record);
        latencies.sort_unstable();
        latencies
    }

    /// Panics with a report unless the history is linearizable.
    pub(crate) fn check(&self) {
        let history = self.history();
        let result = check(&history, STEPS_MAX);
        promised!(result.is_legal(), "{result}");
        if history.operations().len() <= SEARCH_CALLS_MAX {
            let second_opinion = search(&history, SEARCH_STEPS_MAX);
            assert!(!matches!(second_opinion, Verdict::Illegal(_)), "the checker contradicts itself: {second_opinion}");
        }
    }

    fn invoke(&self, client: u64, key: &str, input: Input) -> CallId {
        let mut record = self.record();
        let now = self.tick(&mut record);
        record.history.invoke(client, key, input, now)
    }

    fn complete(&self, call: CallId, outcome: Outcome) {
        let mut record = self.record();
        let now = self.tick(&mut record);
        record.history.complete(call, outcome, now);
    }

    /// The current time, which differs at each call: the checker takes events at the same time for concurrent ones.
    fn tick(&self, record: &mut Record) -> Time {
        let elapsed = u64::try_from(self.started.elapsed().as_nanos()).expect("a test ends within 500 years");
        record.latest = elapsed.max(record.latest + 1);
        record.latest
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("a recorder that broke its rules has failed the test already")
    }
}

/// A client whose calls are recorded. A call that is dropped midway stays in the history without an answer.
pub(crate) struct RecordedClient {
    id: u64,
    inner: Arc<dyn KvClient>,
    recorder: Arc<Recorder>,
}

#[async_trait]
impl KvClient for RecordedClient {
    async fn get(&self, key: &str) -> Result<(String, Version), KVError> {
        let call = self.recorder.invoke(self.id, key, Input::Get);
        let result = within(CALL_TIME_MAX, format!("a get of `{key}`"), self.inner.get(key)).await;
        match &result {
            Ok((value, version)) => {
                self.recorder.complete(call, Outcome::Value { value: value.clone(), version: *version });
            }
            Err(KVError::NoKey) => self.recorder.complete(call, Outcome::NoKey),
            Err(error @ (KVError::Version | KVError::Maybe)) => {
                promised!(false, "client {}: a get of `{key}` was answered {error:?}", self.id);
            }
        }
        result
    }

    async fn put(&self, key: &str, value: &str, version: Version) -> Result<(), KVError> {
        let call = self.recorder.invoke(self.id, key, Input::Put { value: value.to_owned(), version });
        let result = within(CALL_TIME_MAX, format!("a put of `{key}`"), self.inner.put(key, value, version)).await;
        let outcome = match result {
            Ok(()) => Outcome::Ok,
            Err(KVError::NoKey) => Outcome::NoKey,
            Err(KVError::Version) => Outcome::Version,
            Err(KVError::Maybe) => Outcome::Maybe,
        };
        self.recorder.complete(call, outcome);
        if result.is_ok() {
            self.recorder.successful_puts.fetch_add(1, Ordering::Relaxed);
        }
        result
    }
}
