//! A service whose tasks end in every way. It compiles against 1c811672 and all later releases, so
//! `.ci/build-commit COMMIT errands` can build a node of it.

use std::path::Path;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, RpcResult, ServiceError};
use traitwire_raft::replicated::{Task, assert_history_holds_with_tasks};

/// The name of an errand is its key. [`Worker::Unreliable`] goes by the first word of it.
#[traitwire::service(prefix = "errands", replicated, atomic)]
pub(super) trait Errands {
    fn start_fetch(&mut self, cx: &ErrandsContext, name: String);

    fn start_probe(&mut self, cx: &ErrandsContext, name: String);

    fn start_notify(&mut self, cx: &ErrandsContext, name: String);

    fn start_ring(&mut self, cx: &ErrandsContext, name: String);

    /// From now on, `fetched` takes the names that begin with `early`.
    fn open(&mut self);

    /// The outcomes that have reached the state, and the timers that have run.
    fn done(&self) -> Vec<String>;

    /// It has attempts left for as long as a release writes its files.
    #[rpc(task, timeout = "1h", then = fetched)]
    async fn fetch(name: String) -> Result<u32, ErrandError>;

    fn fetched(&mut self, name: String, outcome: Result<u32, ErrandError>) -> RpcResult<()>;

    #[rpc(task, attempts = 2, backoff = "10ms", then = probed)]
    async fn probe(name: String) -> Result<u32, ErrandError>;

    fn probed(&mut self, name: String, outcome: Result<u32, ErrandError>);

    #[rpc(task, attempts = 2, backoff = "10ms")]
    async fn notify(name: String) -> Result<(), ErrandError>;

    #[rpc(timer)]
    fn ring(&mut self, name: String);
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(super) enum ErrandError {
    /// The other side has refused for good.
    #[rpc(code = "failed_precondition")]
    Declined,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Diary {
    /// A list, so that an outcome which takes effect twice shows.
    entries: Vec<String>,
    is_open: bool,
}

impl Errands for Diary {
    fn start_fetch(&mut self, cx: &ErrandsContext, name: String) {
        cx.task(&name).fetch(name.clone());
    }

    fn start_probe(&mut self, cx: &ErrandsContext, name: String) {
        cx.task(&name).probe(name.clone());
    }

    fn start_notify(&mut self, cx: &ErrandsContext, name: String) {
        cx.task(&name).notify(name.clone());
    }

    fn start_ring(&mut self, cx: &ErrandsContext, name: String) {
        cx.timer(&name).after(Duration::ZERO).ring(name.clone());
    }

    fn open(&mut self) {
        self.is_open = true;
    }

    fn done(&self) -> Vec<String> {
        // Tasks end in any order.
        let mut entries = self.entries.clone();
        entries.sort();
        entries
    }

    fn fetched(&mut self, name: String, outcome: Result<u32, ErrandError>) -> RpcResult<()> {
        self.note(&name, outcome);
        if name.starts_with("early") && !self.is_open {
            return Err(RpcError::unavailable("the diary is not open"));
        }
        Ok(())
    }

    fn probed(&mut self, name: String, outcome: Result<u32, ErrandError>) {
        self.note(&name, outcome);
    }

    fn ring(&mut self, name: String) {
        self.entries.push(format!("{name}: rung"));
    }
}

impl Diary {
    fn note(&mut self, name: &str, outcome: Result<u32, ErrandError>) {
        self.entries.push(match outcome {
            Ok(attempt) => format!("{name}: attempt {attempt}"),
            Err(ErrandError::Declined) => format!("{name}: declined"),
            Err(ErrandError::Call(_)) => format!("{name}: unknown"),
        });
    }
}

#[derive(Clone, Copy)]
pub(super) enum Worker {
    /// It declines `declined`, fails at `down`, and never answers `silent`. It fails at `flaky` twice, and then never
    /// answers, so the number of failures does not depend on the time.
    Unreliable,
    /// No attempt ends, so the state stays as it was stored.
    Silent,
    Reliable,
}

impl Worker {
    /// Returns the number of the attempt.
    async fn attempt(self, task: &Task) -> Result<u32, ErrandError> {
        let failure = || Err(RpcError::unavailable("the other side is down").into());
        let word = task.key().split(' ').next();
        match (self, word) {
            (Self::Unreliable, Some("declined")) => Err(ErrandError::Declined),
            (Self::Unreliable, Some("down")) => failure(),
            (Self::Unreliable, Some("flaky")) if task.attempt() <= 2 => failure(),
            (Self::Unreliable, Some("flaky" | "silent")) | (Self::Silent, _) => std::future::pending().await,
            (Self::Unreliable | Self::Reliable, _) => Ok(task.attempt()),
        }
    }
}

impl ErrandsTasks for Worker {
    async fn fetch(&self, task: &Task, _name: String) -> Result<u32, ErrandError> {
        self.attempt(task).await
    }

    async fn probe(&self, task: &Task, _name: String) -> Result<u32, ErrandError> {
        self.attempt(task).await
    }

    async fn notify(&self, task: &Task, _name: String) -> Result<(), ErrandError> {
        self.attempt(task).await?;
        Ok(())
    }
}

pub(super) fn assert_history_holds(directory: &Path) {
    let worker = Worker::Unreliable;
    assert_history_holds_with_tasks::<ErrandsCalls<Diary>, _>(directory, Diary::default, worker, async |client| {
        let errands = ErrandsStub::new(client);
        errands.start_fetch("fine".to_owned()).await.unwrap();
        errands.start_fetch("declined".to_owned()).await.unwrap();
        errands.start_probe("down".to_owned()).await.unwrap();
        errands.start_notify("down for good".to_owned()).await.unwrap();
        errands.start_ring("bell".to_owned()).await.unwrap();
    });
}
