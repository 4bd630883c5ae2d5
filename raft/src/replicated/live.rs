//! Live queries. One task for each node runs them again, and wakes only the subscribers whose answers have changed.
//!
//! Invariant: a question runs under its own lock, and its answer is delivered before that is released. So no subscriber
//! sees an earlier state after a later one.
//!
//! Only the latest answer is kept, once for all subscribers that share it, and it is charged to the server's budget for
//! streams. So a slow subscriber costs no memory. The task runs only while there are any.

mod pace;
mod question;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use traitwire::stream::ItemSender;
use traitwire::sync::Mutex;
use traitwire::{Bytes, RpcError, RpcResult};
use xxhash_rust::xxh3::xxh3_128;

use self::pace::Pace;
use self::question::{Answers, Question, QuestionKey, Run};
pub(super) use self::question::{CallerName, QueryAnswer, QuerySource};

/// The pause after the live queries have run. The changes within it lead to a single answer.
const LIVE_PAUSE: Duration = Duration::from_millis(10);

/// The live queries that have subscribers.
#[derive(Clone, Default)]
pub(super) struct LiveQueries(Arc<Shared>);

#[derive(Default)]
struct Shared {
    registry: Mutex<Registry>,
    /// Tells the task that a question has come, or that the last one has gone.
    news: Notify,
}

#[derive(Default)]
struct Registry {
    questions: BTreeMap<QuestionKey, Arc<Question>>,
    has_task: bool,
}

/// One subscriber. Its question is forgotten when the last one is dropped.
pub(super) struct Subscription {
    queries: LiveQueries,
    source: Arc<dyn QuerySource>,
    question: Arc<Question>,
    caller: CallerName,
    answers: Answers,
}

impl LiveQueries {
    /// Adds the current caller as a subscriber. The server's limit on streams bounds their number.
    pub(super) fn subscribe(
        &self,
        source: Arc<dyn QuerySource>,
        method: &'static str,
        arguments: &str,
    ) -> Subscription {
        let key = QuestionKey { method, arguments: arguments.into() };
        let caller = source.current_caller();
        let mut registry = self.0.registry.lock();
        let question = registry.questions.entry(key.clone()).or_insert_with(|| Arc::new(Question::new(key))).clone();
        let answers = question.join(&caller);
        let had_task = std::mem::replace(&mut registry.has_task, true);
        drop(registry);
        if !had_task {
            tokio::spawn(Refresher { queries: self.clone(), source: source.clone(), has_ended: false }.run());
        }
        Subscription { queries: self.clone(), source, question, caller, answers }
    }
}

impl Subscription {
    /// Sends the answer, and again whenever it differs. Returns only if the query fails, or the subscriber is gone.
    pub(super) async fn send_answers(mut self, items: ItemSender<(Option<u64>, Bytes)>) -> RpcResult<()> {
        // The first answer does not wait for the task, which may be busy with thousands of others.
        while !self.question.bring_up_to_date(&self.caller, &*self.source) {
            sleep(LIVE_PAUSE).await;
        }
        self.queries.0.news.notify_one();
        // A hash, because the last answer itself would stay in memory for as long as the subscriber does not read.
        let mut last_sent = None;
        loop {
            let answer = self.answers.borrow_and_update().clone();
            if let Some(json) = answer.transpose()? {
                let hash = xxh3_128(&json);
                if last_sent.replace(hash) != Some(hash) {
                    items.hand_over((None, json)).await?;
                }
            }
            // This cannot fail, because the question holds the sender until its subscribers have left.
            let _ = self.answers.changed().await;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut registry = self.queries.0.registry.lock();
        self.question.leave(&self.caller);
        if self.question.is_abandoned() {
            registry.questions.remove(&self.question.key);
        }
        if registry.questions.is_empty() {
            self.queries.0.news.notify_one();
        }
    }
}

/// The task that keeps the answers current.
struct Refresher {
    queries: LiveQueries,
    source: Arc<dyn QuerySource>,
    has_ended: bool,
}

impl Refresher {
    async fn run(mut self) {
        let mut changes = self.source.changes();
        let mut pace = Pace::new();
        loop {
            let change_count = *changes.borrow_and_update();
            let Some(questions) = self.questions_or_end() else { return };
            let due_at = self.refresh(&questions, change_count, &mut pace).await;
            drop(questions);
            pace.rest(LIVE_PAUSE).await;
            let news = async {
                tokio::select! {
                    biased;
                    // This cannot fail, because the source holds the sender.
                    _ = changes.changed() => {}
                    () = self.queries.0.news.notified() => {}
                }
            };
            match due_at {
                Some(due_at) => drop(timeout_at(due_at, news).await),
                None => news.await,
            }
        }
    }

    /// `None` if no question is left. The next subscriber starts another task then.
    fn questions_or_end(&mut self) -> Option<Vec<Arc<Question>>> {
        let mut registry = self.queries.0.registry.lock();
        if registry.questions.is_empty() {
            registry.has_task = false;
            self.has_ended = true;
            return None;
        }
        Some(registry.questions.values().cloned().collect())
    }

    /// Runs the questions whose answers are stale. Returns when one is due again even if the state stays as it is.
    async fn refresh(&self, questions: &[Arc<Question>], change_count: u64, pace: &mut Pace) -> Option<Instant> {
        let began = pace.begin_turn();
        let mut due_at = None;
        for question in questions {
            let mut run = question.run_if_stale(change_count, began, &*self.source);
            while let Run::Personal { next_caller } = &run {
                pace.after_run().await;
                run = question.run_from(next_caller, &*self.source);
            }
            match run {
                Run::Done { expires_at } => due_at = due_at.into_iter().chain(expires_at).min(),
                Run::Unreadable => return Some(began),
                Run::Personal { .. } => unreachable!("the loop has gone on"),
            }
            pace.after_run().await;
        }
        due_at
    }
}

impl Drop for Refresher {
    /// The runtime of the first subscriber may end before those of the others. Their stubs then subscribe again.
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let mut registry = self.queries.0.registry.lock();
        registry.has_task = false;
        for question in registry.questions.values() {
            question.fail(&RpcError::unavailable("the task that runs the live queries has stopped"));
        }
    }
}
