//! A node whose timers and tasks leave much more behind than they take, for tests of backpressure.
//!
//! Its provider is a directory. Mail fails while that has the file `down`, and is otherwise noted in the file `mails`.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire::{RpcError, RpcResult};
use traitwire_raft::cli::{Failure, setting};
use traitwire_raft::replicated::Task;
use traitwire_raft::table::TableSet;

/// The size of what the provider answers.
const OUTCOME_BYTES: usize = 50_000;

/// One campaign or reminder sends this many mails of this size.
const FAN_OUT: u64 = 100;
const LETTER_BYTES: usize = 5_000;

/// Each command starts a pipeline of another kind.
#[traitwire::service(prefix = "backlog", replicated)]
trait Backlog {
    /// A large outcome becomes the argument of the next task.
    fn order(&mut self, cx: &BacklogContext, id: u64);
    #[rpc(task, then = charged)]
    async fn charge(id: u64) -> RpcResult<String>;
    fn charged(&mut self, cx: &BacklogContext, id: u64, outcome: RpcResult<String>);

    /// A task starts a hundred more.
    fn campaign(&mut self, cx: &BacklogContext, id: u64);
    #[rpc(task, then = planned)]
    async fn plan(id: u64) -> RpcResult<()>;
    fn planned(&mut self, cx: &BacklogContext, id: u64, outcome: RpcResult<()>);

    /// A timer does.
    fn schedule(&mut self, cx: &BacklogContext, id: u64);
    #[rpc(timer)]
    fn remind(&mut self, cx: &BacklogContext, id: u64);

    /// The last stage of those three.
    #[rpc(task, attempts = 1000, backoff = "100ms", concurrency = 256)]
    async fn mail(name: String, text: String) -> RpcResult<()>;

    /// A large outcome is stored in a map.
    fn request(&mut self, cx: &BacklogContext, id: u64);
    #[rpc(task, then = rendered)]
    async fn render(id: u64) -> RpcResult<String>;
    fn rendered(&mut self, id: u64, outcome: RpcResult<String>);

    /// Empties that map, and returns how many documents it had.
    #[rpc(frees_space)]
    fn collect(&mut self) -> usize;

    /// Removes one document, if it exists.
    #[rpc(frees_space)]
    fn discard(&mut self, id: u64);

    /// Starts a timer that recurs, and leaves nothing behind.
    fn ping(&mut self, cx: &BacklogContext);
    #[rpc(timer)]
    fn pong(&mut self, cx: &BacklogContext);

    /// How often each timer and `then` has run, and how many orders are open.
    fn books(&self) -> BTreeMap<String, u64>;
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    open_orders: TableSet<u64>,
    documents: BTreeMap<u64, String>,
    counts: BTreeMap<String, u64>,
}

impl State {
    fn count(&mut self, method: &str) {
        *self.counts.entry(method.to_owned()).or_default() += 1;
    }
}

fn send_letters(cx: &BacklogContext, kind: &str, id: u64) {
    for number in 0..FAN_OUT {
        let name = format!("{kind}-{id}-{number}");
        cx.task(&name).mail(name.clone(), "l".repeat(LETTER_BYTES));
    }
}

impl Backlog for State {
    fn order(&mut self, cx: &BacklogContext, id: u64) {
        self.open_orders.insert(id);
        cx.task(id).charge(id);
    }

    fn charged(&mut self, cx: &BacklogContext, id: u64, outcome: RpcResult<String>) {
        self.count("charged");
        self.open_orders.remove(&id);
        cx.task(id).mail(format!("receipt-{id}"), outcome.unwrap_or_default());
    }

    fn campaign(&mut self, cx: &BacklogContext, id: u64) {
        cx.task(id).plan(id);
    }

    fn planned(&mut self, cx: &BacklogContext, id: u64, _: RpcResult<()>) {
        self.count("planned");
        send_letters(cx, "campaign", id);
    }

    fn schedule(&mut self, cx: &BacklogContext, id: u64) {
        cx.timer(id).after(Duration::ZERO).remind(id);
    }

    fn remind(&mut self, cx: &BacklogContext, id: u64) {
        self.count("remind");
        send_letters(cx, "reminder", id);
    }

    fn request(&mut self, cx: &BacklogContext, id: u64) {
        cx.task(id).render(id);
    }

    fn rendered(&mut self, id: u64, outcome: RpcResult<String>) {
        self.count("rendered");
        self.documents.insert(id, outcome.unwrap_or_default());
    }

    fn collect(&mut self) -> usize {
        std::mem::take(&mut self.documents).len()
    }

    fn discard(&mut self, id: u64) {
        self.documents.remove(&id);
    }

    fn ping(&mut self, cx: &BacklogContext) {
        cx.timer("ping").after(Duration::from_millis(200)).pong();
    }

    fn pong(&mut self, cx: &BacklogContext) {
        self.count("pong");
        self.ping(cx);
    }

    fn books(&self) -> BTreeMap<String, u64> {
        let mut books = self.counts.clone();
        books.insert("open".to_owned(), self.open_orders.len() as u64);
        books
    }
}

struct Worker {
    provider: PathBuf,
}

impl Worker {
    fn from_settings() -> Result<Self, Failure> {
        let directory = setting("provider").ok_or_else(|| Failure::usage("give a directory with --provider"))?;
        Ok(Self { provider: directory.into() })
    }
}

impl BacklogTasks for Worker {
    async fn charge(&self, _: &Task, _: u64) -> RpcResult<String> {
        Ok("r".repeat(OUTCOME_BYTES))
    }

    async fn plan(&self, _: &Task, _: u64) -> RpcResult<()> {
        Ok(())
    }

    async fn mail(&self, _: &Task, name: String, _: String) -> RpcResult<()> {
        if self.provider.join("down").exists() {
            return Err(RpcError::unavailable("the mail is down"));
        }
        let file = OpenOptions::new().create(true).append(true).open(self.provider.join("mails"));
        let written = file.and_then(|mut file| file.write_all(format!("{name}\n").as_bytes()));
        written.map_err(|error| RpcError::unavailable(error.to_string()))
    }

    async fn render(&self, _: &Task, _: u64) -> RpcResult<String> {
        Ok("d".repeat(OUTCOME_BYTES))
    }
}

fn main() -> ExitCode {
    BacklogReplica::program(State::default)
        .setting("provider", "The directory that stands in for the provider")
        .tasks(Worker::from_settings)
        .run()
}
