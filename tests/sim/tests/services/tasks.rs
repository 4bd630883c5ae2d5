//! Tasks under all faults, with a provider that is slow, fails and answers too late. And the bugs that must be found.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use traitwire::sync::Mutex;
use traitwire::{Executed, RpcError, RpcResult, ServiceError};
use traitwire_raft::bugs::tasks::{self, TaskBug};
use traitwire_raft::bugs::versions::{self, VersionBug};
use traitwire_raft::replicated::Task;
use traitwire_sim::stack::Simulation;

#[traitwire::service(prefix = "till", replicated, atomic)]
trait Till {
    /// Refuses an amount of 0, after it has started the task.
    fn sell(&mut self, cx: &TillContext, sale: u64, cents: u64) -> Result<(), TillError>;

    #[rpc(task, attempts = 2, timeout = "300ms", backoff = "50ms", concurrency = 8, then = charged)]
    async fn charge(sale: u64, cents: u64) -> Result<(), TillError>;
    fn charged(&mut self, cx: &TillContext, sale: u64, cents: u64, outcome: Result<(), TillError>);

    #[rpc(task, timeout = "300ms", backoff = "50ms", then = settled)]
    async fn settle(sale: u64) -> RpcResult<u64>;
    fn settled(&mut self, cx: &TillContext, sale: u64, outcome: RpcResult<u64>);
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum TillError {
    #[rpc(code = "failed_precondition")]
    Declined,
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Books {
    /// What each sale has brought in, once that is known.
    sales: BTreeMap<u64, Option<u64>>,
    settled: u64,
}

impl Till for Books {
    fn sell(&mut self, cx: &TillContext, sale: u64, cents: u64) -> Result<(), TillError> {
        assert!(cx.task(sale).charge(sale, cents));
        assert!(!cx.task(sale).charge(sale, cents), "the task is pending");
        self.sales.insert(sale, None);
        if cents == 0 { Err(TillError::Declined) } else { Ok(()) }
    }

    fn charged(&mut self, cx: &TillContext, sale: u64, cents: u64, outcome: Result<(), TillError>) {
        let paid = match outcome {
            Ok(()) => Some(cents),
            Err(TillError::Call(error)) if error.executed() == Executed::Unknown => None,
            Err(_) => Some(0),
        };
        if paid.is_none() {
            cx.task(sale).settle(sale);
        }
        self.sales.entry(sale).and_modify(|known| *known = paid);
    }

    fn settled(&mut self, cx: &TillContext, sale: u64, outcome: RpcResult<u64>) {
        match outcome {
            Ok(cents) => {
                self.settled += 1;
                self.sales.insert(sale, Some(cents));
            }
            Err(_) => assert!(cx.task(sale).settle(sale), "the key is free once `then` begins"),
        }
    }
}

/// What it has charged under each key. A key that is settled without a charge has 0.
#[derive(Clone, Default)]
struct Provider(Arc<Mutex<BTreeMap<String, u64>>>);

impl Provider {
    /// Books `cents` unless the key is known, and returns what the key has. Most calls go wrong in some way.
    async fn book(&self, key: &str, cents: u64) -> RpcResult<u64> {
        let provider = self.clone();
        let key = key.to_owned();
        let book = move || *provider.0.lock().entry(key).or_insert(cents);
        match fastrand::u8(..10) {
            0 => Err(RpcError::unavailable("it is down").not_executed()),
            1 => Err(RpcError::unavailable(format!("the answer {} is lost", book()))),
            // The request is under way for longer than its attempt, or its node, lives.
            2..4 => {
                let late = tokio::spawn(async move {
                    sleep(Duration::from_millis(fastrand::u64(200..900))).await;
                    book()
                });
                Ok(late.await.unwrap())
            }
            _ => {
                sleep(Duration::from_millis(fastrand::u64(..100))).await;
                Ok(book())
            }
        }
    }
}

impl TillTasks for Provider {
    async fn charge(&self, task: &Task, _: u64, cents: u64) -> Result<(), TillError> {
        let allowed = if cents.is_multiple_of(7) { 0 } else { cents.max(1) };
        if self.book(task.key(), allowed).await? == 0 { Err(TillError::Declined) } else { Ok(()) }
    }

    async fn settle(&self, task: &Task, _: u64) -> RpcResult<u64> {
        self.book(task.key(), 0).await
    }
}

fn simulation() -> Simulation<TillCalls<Books>> {
    traitwire_sim::simulate::<TillCalls<Books>>(Books::default, async |client, mut random| {
        let cents = if random.u8(..8) == 0 { 0 } else { random.u64(1..1_000) };
        drop(TillStub::new(client).sell(random.u64(..), cents).await);
        sleep(Duration::from_millis(100)).await;
    })
}

/// Runs one seed, and compares the books. Returns how many sales there were, and how many had to be settled.
fn run(seed: u64) -> Result<[u64; 2], String> {
    let provider = Provider::default();
    let last = Arc::new(Mutex::new(Books::default()));
    let of_nodes = last.clone();
    // A node that lags must not replace the books by earlier ones.
    let progress = |books: &Books| (books.sales.len(), books.sales.values().flatten().count());
    let keep_books = move |books: &Books| {
        let mut last = of_nodes.lock();
        if progress(books) >= progress(&last) {
            last.clone_from(books);
        }
        true
    };
    let simulation = simulation().tasks(provider.clone()).invariant("the books are kept", keep_books);
    simulation.try_seeds([seed]).map_err(|failure| failure.to_string())?;

    let Books { sales, settled } = &*last.lock();
    let ours: BTreeMap<_, _> = sales.iter().map(|(sale, cents)| (sale.to_string(), *cents)).collect();
    let theirs = provider.0.lock();
    for key in ours.keys().chain(theirs.keys()) {
        let charged = theirs.get(key).copied().unwrap_or(0);
        match ours.get(key) {
            None => return Err(format!("seed {seed}: the provider has the sale {key}, which was undone")),
            Some(booked) if *booked != Some(charged) => {
                return Err(format!("seed {seed}: the books differ in sale {key}: {booked:?} and {charged}"));
            }
            Some(_) => {}
        }
    }
    Ok([sales.len() as u64, *settled])
}

fn seed_count() -> u64 {
    std::env::var("TRAITWIRE_TEST_SEEDS").map_or(20, |seeds| seeds.parse().unwrap())
}

/// `TRAITWIRE_TEST_SEEDS` sets how many seeds are run.
#[test]
fn the_books_equal_those_of_a_faulty_provider() {
    let runs: Vec<_> = (0..seed_count()).map(|seed| run(seed).unwrap()).collect();
    let [sales, settled] = [0, 1].map(|place| runs.iter().map(|run| run[place]).sum::<u64>());
    println!("{sales} sales, of which {settled} were settled by their keys");
    assert!(settled >= seed_count(), "too few outcomes were unknown");
}

#[test]
fn made_up_outcomes_have_errors_and_used_up_attempts_and_a_restore_repeats_them() {
    simulation().with_restore().seeds(0..4);
    let fails = |name, holds: fn(&Books) -> bool| simulation().invariant(name, holds).try_seeds(0..4).is_err();
    assert!(fails("nothing is paid", |books| books.sales.values().flatten().all(|cents| *cents == 0)));
    assert!(
        fails("nothing is declined", |books| books.settled > 0 || !books.sales.values().any(|sale| *sale == Some(0)))
    );
    assert!(fails("nothing is unknown", |books| books.settled == 0));
}

#[test]
fn each_bug_of_tasks_is_found() {
    for (bug, words) in [
        (TaskBug::OutcomeLeavesTask, &["no task waits for that outcome"][..]),
        (TaskBug::KeyChanges, &["which no command has given it"]),
        (TaskBug::UndoneCommandStartsTask, &["which was undone", "books differ"]),
        (TaskBug::LastFailureIsCertain, &["books differ"]),
        (TaskBug::SnapshotForgetsTasks, &["have had no `then`", "cannot be trusted", "another copy", "no call"]),
    ] {
        tasks::seed(Some(bug));
        let found = (0..40).find_map(|seed| run(seed).err());
        tasks::seed(None);
        let found = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: {found}");
        assert!(words.iter().any(|word| found.contains(word)), "{bug:?}: {found}");
    }
}

#[traitwire::service(prefix = "news", replicated)]
trait FirstNews {
    fn join(&mut self, reader: u32);
}

#[traitwire::service(prefix = "news", replicated, version = 2)]
trait News {
    fn join(&mut self, cx: &NewsContext, reader: u32);
    #[rpc(task, then = welcomed)]
    async fn welcome(reader: u32) -> RpcResult<()>;
    fn welcomed(&mut self, reader: u32, outcome: RpcResult<()>);
}

#[derive(Default, Serialize, Deserialize)]
struct Readers {
    joined: u64,
    #[serde(default)]
    welcomed: u64,
}

impl FirstNews for Readers {
    fn join(&mut self, _: u32) {
        self.joined += 1;
    }
}

impl News for Readers {
    fn join(&mut self, cx: &NewsContext, reader: u32) {
        self.joined += 1;
        if cx.version() >= 2 {
            cx.task(reader).welcome(reader);
        }
    }

    fn welcomed(&mut self, _: u32, _: RpcResult<()>) {
        self.welcomed += 1;
    }
}

#[test]
fn a_rolling_upgrade_adds_a_task() {
    let upgrade = || {
        let news = traitwire_sim::simulate::<NewsCalls<Readers>>(Readers::default, async |client, mut random| {
            drop(NewsStub::new(client).join(random.u32(..50)).await);
            sleep(Duration::from_millis(50)).await;
        });
        news.upgraded_from::<FirstNewsCalls<Readers>>(Readers::default)
    };
    upgrade().seeds(0..8);
    let failure = upgrade().invariant("no task ends", |readers| readers.welcomed == 0).try_seeds(0..8).unwrap_err();
    assert!(failure.to_string().contains("no task ends"), "{failure}");
}

/// A release of a service whose task has an outcome with these variants.
macro_rules! release {
    ($name:ident, $($variant:ident),*) => {
        mod $name {
            #[derive(Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            pub(super) enum Route {
                $($variant),*
            }

            #[traitwire::service(prefix = "mail", replicated)]
            pub(super) trait Mail {
                fn post(&mut self, cx: &MailContext, letter: u64);
                #[rpc(task, then = sent)]
                async fn send(letter: u64) -> traitwire::RpcResult<Route>;
                fn sent(&mut self, letter: u64, outcome: traitwire::RpcResult<Route>);
            }

            impl Mail for u64 {
                fn post(&mut self, cx: &MailContext, letter: u64) {
                    cx.task(letter).send(letter);
                }

                fn sent(&mut self, _: u64, _: traitwire::RpcResult<Route>) {
                    *self += 1;
                }
            }
        }
    };
}

release!(by_land, Land);
release!(by_air, Land, Air);

#[test]
fn an_outcome_with_a_new_variant_waits_for_the_end_of_a_rollout() {
    let upgrade = traitwire_sim::simulate::<by_air::MailCalls<u64>>(u64::default, async |client, mut random| {
        drop(by_air::MailStub::new(client).post(random.u64(..)).await);
        sleep(Duration::from_millis(50)).await;
    });
    let upgrade = upgrade.upgraded_from::<by_land::MailCalls<u64>>(u64::default);
    upgrade.seeds(0..8);
    versions::seed(Some(VersionBug::NewVariantPasses));
    let found = upgrade.try_seeds(0..8);
    versions::seed(None);
    assert!(found.as_ref().is_err_and(|failure| failure.to_string().contains("Air")), "{found:?}");
}
