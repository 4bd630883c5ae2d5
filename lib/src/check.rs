//! Tests a service from its schemas: makes calls, looks for a broken [`Rule`], and reports few calls that break it.
//!
//! A *step* is a call or a wait, and a *run* is a list of steps from the initial state. The [`Target`] is the service
//! under test: a plain server here, and a replicated service in `traitwire-raft`, for which this module is public.
//!
//! ```text
//! search ──▶ shrink ──▶ report        search and shrink choose the steps
//!    └──────────┴──▶ runner ──▶ Target
//! ```
//!
//! A failure is always a run that has really happened, so a shrunk one needs no further proof.

mod accepted;
mod contract;
mod corpus;
mod invariants;
mod panics;
mod plan;
mod prepare;
mod renames;
mod report;
mod rule;
mod run;
mod runner;
mod search;
mod server;
mod shrink;
mod simpler;
mod summary;
mod target;
mod upgrade;
mod watchdog;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use self::contract::Contract;
pub use self::invariants::{AnyInvariant, Invariants};
use self::prepare::Preparation;
pub use self::rule::{Rule, Violation};
use self::run::Run;
use self::runner::Runner;
use self::search::{Search, Stop};
use self::server::PlainServer;
pub use self::summary::CheckSummary;
pub use self::target::{Observation, Outcome, Request, Sums, Target, differences};
use crate::dispatch::Server;
use crate::rpc::RpcClient;

/// Sets the seed of each check that has none of its own.
const SEED_VARIABLE: &str = "TRAITWIRE_TEST_SEED";

/// The default is fixed, so that a test that has passed does not fail without a change.
const SEED_DEFAULT: u64 = 1;

const CALLS_DEFAULT: usize = 2_000;

/// While a command has never succeeded, a check goes on up to this many calls, unless its author has set a number.
const CALLS_MAX_DEFAULT: usize = 6_000;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// This many replays miss that two entries of a hash map can swap about once in a million times.
const REPLAYS_ADVISED: usize = 20;

/// Tests a server with calls that are made from its schemas.
///
/// The test fails if a method panics, or returns a reply, an error or an item that does not fit its schema or that the
/// stub cannot decode. `new_server` is called many times, because each sequence of calls begins with a new server.
///
/// **The methods really run**, with arbitrary arguments. Give the server mocks of what it must not touch.
///
/// ```
/// # #[traitwire::service]
/// # trait Greeter: Send + Sync {
/// #     async fn greet(&self, name: String) -> traitwire::RpcResult<String>;
/// # }
/// # struct Friendly;
/// # #[traitwire::service]
/// # impl Greeter for Friendly {
/// #     async fn greet(&self, name: String) -> traitwire::RpcResult<String> {
/// #         Ok(format!("hello, {name}"))
/// #     }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// traitwire::check_server(|| GreeterServer::new(Friendly)).await;
/// # }
/// ```
pub fn check_server<'a, S: Server + 'static>(new_server: impl Fn() -> S + 'a) -> Check<'a> {
    Check::new(Box::new(PlainServer::new(Box::new(move || Arc::new(new_server())))))
}

/// A test of a service from its schemas. Await it, or call [`Check::run`].
#[must_use = "a check does nothing until you await it or call `run`"]
pub struct Check<'a> {
    target: Box<dyn Target + 'a>,
    seed: Option<u64>,
    calls: usize,
    calls_max: usize,
    replays: usize,
    timeout: Duration,
    skipped: Vec<String>,
    preparations: Vec<Preparation<'a>>,
    is_verbose: bool,
    invariants: Vec<AnyInvariant>,
    earlier_release: Option<Box<Self>>,
}

impl<'a> Check<'a> {
    #[doc(hidden)]
    pub fn new(target: Box<dyn Target + 'a>) -> Self {
        Self {
            target,
            seed: None,
            calls: CALLS_DEFAULT,
            calls_max: CALLS_MAX_DEFAULT,
            replays: 0,
            timeout: TIMEOUT_DEFAULT,
            skipped: Vec::new(),
            preparations: Vec::new(),
            is_verbose: false,
            invariants: Vec::new(),
            earlier_release: None,
        }
    }

    /// Sets the seed from which all calls follow. The default is the variable `TRAITWIRE_TEST_SEED`, or else 1.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Sets how many calls the check generates. The default is 2,000, or up to 6,000 while a command has never
    /// succeeded.
    pub fn calls(mut self, calls: usize) -> Self {
        self.calls = calls;
        self.calls_max = calls;
        self
    }

    /// Runs each sequence of calls to a replicated service this many more times, and compares the results. No seed
    /// decides the order of a `HashMap`, so a single run may miss that a method depends on it. The default is 0.
    pub fn replays(mut self, replays: usize) -> Self {
        self.replays = replays;
        self
    }

    /// Sets how long a call of a plain server may wait before it is dropped. The default is 1 s. A method gets no more
    /// calls once they have waited three times as long in all.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Leaves out the method with this wire name, such as `jobs.take`.
    pub fn skip(mut self, method: impl Into<String>) -> Self {
        self.skipped.push(method.into());
        self
    }

    /// Begins each sequence with the calls that `calls` makes, to reach a state that random calls would miss. Later
    /// calls reuse their arguments and replies. `calls` runs once, and cannot use streams.
    pub fn prepare(mut self, calls: impl AsyncFnOnce(RpcClient) + 'a) -> Self {
        self.preparations.push(Box::new(|client| Box::pin(calls(client))));
        self
    }

    /// Adds an invariant of a replicated state, which must hold after every command and timer. Write the type of the
    /// closure's parameter, as in `|shop: &Shelves|`.
    pub fn invariant<S: 'static>(self, name: &str, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.invariants(Invariants::new().with(name, holds))
    }

    /// Adds several invariants, which the simulator can share.
    pub fn invariants<S: 'static>(mut self, invariants: Invariants<S>) -> Self {
        self.invariants.extend(invariants.into_any());
        self
    }

    /// Also upgrades states that an earlier release of a replicated service reaches, and goes on from them. `earlier`
    /// is a check of that release. It may prepare and skip calls, and its own failures do not count.
    pub fn upgraded_from(mut self, earlier: Self) -> Self {
        self.earlier_release = Some(Box::new(earlier));
        self
    }

    /// Prints each call before it runs. This shows one that aborts the process, as a stack overflow does.
    pub fn verbose(mut self) -> Self {
        self.is_verbose = true;
        self
    }

    /// Runs the check in a runtime of its own, and returns what the calls have reached.
    ///
    /// # Panics
    /// If the service breaks a rule, or if a method that is not skipped could not be called. Also within a Tokio
    /// runtime: await the check there.
    #[track_caller]
    pub fn run(self) -> CheckSummary {
        assert!(
            tokio::runtime::Handle::try_current().is_err(),
            "in an async test, write `.await` in place of `.run()`"
        );
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        passed(runtime.expect("a test can start a runtime").block_on(Box::pin(self.execute())))
    }

    /// The error is the whole report.
    async fn execute(mut self) -> Result<CheckSummary, String> {
        let seed = match self.seed {
            Some(seed) => seed,
            None => seed_of_environment()?,
        };
        for invariant in std::mem::take(&mut self.invariants) {
            self.target.add_invariant(invariant)?;
        }
        let earlier_release = self.earlier_release.take();
        let calls = self.calls..=self.calls_max;
        let replays = self.replays;
        let contract = Contract::new(&*self.target, &self.skipped)?;
        let mut search = self.into_search(&contract, seed).await;
        search.run(calls, replays).await.map_err(|stop| report_of(stop, seed))?;
        if let Some(earlier) = earlier_release {
            let earlier_calls = earlier.calls;
            let earlier_contract = Contract::new(&*earlier.target, &earlier.skipped)?;
            let earlier = earlier.into_search(&earlier_contract, seed).await;
            upgrade::check(earlier, earlier_calls, &mut search).await.map_err(|stop| report_of(stop, seed))?;
        }
        let summary = search.into_summary();
        for note in summary.notes() {
            report::print(&format!("note: {note}"));
        }
        Ok(summary)
    }

    async fn into_search<'c>(self, contract: &'c Contract, seed: u64) -> Search<'c>
    where
        'a: 'c,
    {
        let mut runner = Runner::new(self.target, contract, self.timeout);
        runner.is_verbose = self.is_verbose;
        let prepared = prepare::record(&mut runner, self.preparations).await;
        Search::new(runner, prepared, seed)
    }
}

fn report_of(stop: Stop, seed: u64) -> String {
    let failure = |before_upgrade: Option<&Run>, run: &Run| {
        let repeat = match run.broken_rule() {
            Some(Rule::Deterministic) => format!("`.seed({seed}).replays({REPLAYS_ADVISED})`"),
            _ => format!("`.seed({seed})`, or set {SEED_VARIABLE}={seed}"),
        };
        format!("{}\n\nTo repeat this, add {repeat}.\n", report::describe(before_upgrade, run))
    };
    match stop {
        Stop::Failure(run) => failure(None, &run),
        Stop::FailedUpgrade { before, after } => failure(Some(&before), &after),
        Stop::Unreachable(message) => message,
    }
}

impl<'a> IntoFuture for Check<'a> {
    type Output = CheckSummary;
    type IntoFuture = LocalBoxFuture<'a, CheckSummary>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { passed(Box::pin(self.execute()).await) })
    }
}

impl fmt::Debug for Check<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check").field("seed", &self.seed).field("calls", &self.calls).finish_non_exhaustive()
    }
}

#[track_caller]
fn passed(result: Result<CheckSummary, String>) -> CheckSummary {
    match result {
        Ok(summary) => summary,
        Err(report) => panic!("{report}"),
    }
}

fn seed_of_environment() -> Result<u64, String> {
    let value = std::env::var_os(SEED_VARIABLE).unwrap_or_default();
    match value.to_string_lossy().trim() {
        "" => Ok(SEED_DEFAULT),
        text => text.parse().map_err(|_| format!("{SEED_VARIABLE} must be a number from 0 on, not {text:?}")),
    }
}
