//! Replicated services: a trait whose methods change and read a state, which every node of a cluster keeps.
//!
//! The word `replicated` in `#[traitwire::service]` makes a service of a trait with ordinary, synchronous methods. A
//! method that takes `&mut self` is a *command*: it goes through the log, and every node runs it once, in the same
//! order. A method that takes `&self` is a *query*: it sees every command that was acknowledged before it.
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use serde::{Deserialize, Serialize};
//! use traitwire_raft::rsm::NodeConfig;
//!
//! /// Named counters.
//! #[traitwire::service(prefix = "counter", replicated)]
//! pub trait Counter {
//!     /// Adds to a counter and returns its new value.
//!     fn add(&mut self, name: String, by: i64) -> i64;
//!
//!     /// Reads a counter.
//!     fn value(&self, name: &str) -> Option<i64>;
//! }
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counters(BTreeMap<String, i64>);
//!
//! impl Counter for Counters {
//!     fn add(&mut self, name: String, by: i64) -> i64 {
//!         let count = self.0.entry(name).or_default();
//!         *count = count.saturating_add(by);
//!         *count
//!     }
//!
//!     fn value(&self, name: &str) -> Option<i64> {
//!         self.0.get(name).copied()
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let data = directory.path();
//! // A node of a cluster of one. `NodeConfig::peer` names the nodes of a larger cluster.
//! let node = CounterReplica::open(&NodeConfig::new("counters", 1, data), Counters::default())?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let url = format!("http://{}", listener.local_addr()?);
//! tokio::spawn(node.serve(listener, std::future::pending()));
//!
//! // The client finds the leader. A command takes effect once, however often it has to be sent.
//! let counter = CounterStub::cluster([url]);
//! assert_eq!(counter.add("visits".to_owned(), 2).await?, 2);
//! assert_eq!(counter.value("visits").await?, Some(2));
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # What the methods may do
//!
//! Every node runs the same commands and must reach the same state and the same replies. Methods must therefore not
//! depend on clocks, random numbers or the order of a hash map. Time and randomness come from an [`ApplyContext`],
//! which a method can take as its first parameter, `cx: &ApplyContext`; its clients do not see that. A command that
//! panics has no effect, and its caller gets an error.
//!
//! A method returns a value, or a `Result` with an error type of the service, as in any other service. A command that
//! returns an error has run, and may have changed the state.
//!
//! # Effects
//!
//! A command can set [timers](Timer) and emit [events](Emitted), and callers can follow the answer of a query. The page
//! "Timers, events and live queries" of the guide shows them together.
//!
//! A command can also start a *task*, which works outside the cluster, and whose outcome returns as a command:
//!
//! ```
//! use traitwire::RpcResult;
//! use traitwire_raft::replicated::Task;
//!
//! #[traitwire::service(prefix = "news", replicated)]
//! trait News {
//!     fn subscribe(&mut self, cx: &NewsContext, address: String);
//!
//!     /// Runs at the leader, at least once.
//!     #[rpc(task, then = welcomed)]
//!     async fn welcome(address: String) -> RpcResult<()>;
//!
//!     /// Takes effect exactly once.
//!     fn welcomed(&mut self, address: String, outcome: RpcResult<()>);
//! }
//!
//! impl News for Vec<String> {
//!     fn subscribe(&mut self, cx: &NewsContext, address: String) {
//!         cx.task(&address).welcome(address);
//!     }
//!
//!     fn welcomed(&mut self, address: String, outcome: RpcResult<()>) {
//!         if outcome.is_ok() {
//!             self.push(address);
//!         }
//!     }
//! }
//!
//! struct Mailer;
//!
//! impl NewsTasks for Mailer {
//!     async fn welcome(&self, task: &Task, address: String) -> RpcResult<()> {
//!         println!("mail {} goes to {address}", task.key());
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> RpcResult<()> {
//! let server = NewsServer::local(Vec::new()).with_tasks(Mailer);
//! NewsStub::new(server.client()).subscribe("ada@example.com".to_owned()).await?;
//! server.run_due_tasks().await;
//! assert_eq!(server.peek(Vec::len), 1);
//! # Ok(())
//! # }
//! ```
//!
//! Outside work that needs an order runs in [`Replica::while_leading`].
//!
//! # What the log holds
//!
//! An entry is a call: `{"counter.add":{"name":"visits","by":2}}`. Logs and snapshots outlive each release, so
//! a later one must still be able to read the arguments of its commands; `schema check` finds changes that prevent
//! that. A node that cannot read an entry stops without data loss. During a rolling upgrade, the leader refuses a new
//! command until every voter understands it.
//!
//! A new release runs the old calls again, so a command that changes its rules needs a new `version` of its service,
//! and keeps the old rules for lower values of [`ApplyContext::version`]. [`assert_history_holds`] tests that.
//!
//! The state is saved through serde. A large one implements [`Snapshot`] itself.
//!
//! # Several services
//!
//! A pair of services shares a log, and so do pairs of pairs: `(CounterCalls<Counters>, BankCalls<Accounts>)`. See
//! [`Both`].

mod both;
#[cfg(feature = "testing")]
mod check;
mod counts;
mod follow;
mod guards;
mod history;
mod layered;
mod leading;
mod live;
mod local;
mod machine;
#[cfg(feature = "testing")]
mod made_up;
mod methods;
mod replica;
mod service;
mod task;
mod timer;
mod undo;

use traitwire::codegen::Unwritten;
use traitwire::{MethodDescriptor, RpcResult, ServiceDescriptor};

use crate::rsm::{ApplyContext, PartType, Snapshot, Tree};

pub use self::both::Both;
#[cfg(feature = "testing")]
pub use self::check::check;
pub use self::follow::Emits;
pub use self::history::{assert_history_holds, assert_history_holds_with_tasks};
pub use self::leading::Leading;
#[cfg(feature = "cli")]
pub(crate) use self::leading::LeadingWork;
#[cfg(feature = "cli")]
pub(crate) use self::local::DynLocalServer;
pub use self::local::LocalServer;
pub use self::machine::Machine;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub use self::made_up::made_up_function;
#[cfg(feature = "cli")]
pub(crate) use self::replica::DynReplica;
pub use self::replica::Replica;
pub use self::task::RunsTasksWith;
#[doc(hidden)]
pub use self::task::{Unstarted, worker_of};
#[doc(hidden)]
pub use self::timer::Due;
pub use self::timer::Timer;
#[doc(hidden)]
pub use crate::rows::key_kinds::{DeclaredState, WithoutDefault};
#[doc(hidden)]
pub use crate::rsm::machine::savepoint::{CannotFail, Returning, atomically, run_fallible_timer, run_timer};
#[doc(hidden)]
pub use crate::rsm::machine::task::{Attempted, TaskFunction, TaskType, task_function};
pub use crate::rsm::machine::task::{OUTCOME_BYTES_MAX, Task};
#[doc(hidden)]
pub use crate::rsm::machine::worker::Worker;
pub use traitwire_raft_client::replicated::{CONSISTENCY, ConnectStub, Consistency, Emitted};

/// The methods of replicated services over their state. `#[traitwire::service(replicated)]` generates the
/// implementation for one service. It is the one dispatch table for requests and for entries of the log.
pub trait Replicated: Send + 'static {
    /// The state.
    type State: Snapshot;

    /// The services.
    fn services() -> Vec<&'static ServiceDescriptor>;

    /// The method with this name.
    fn method(name: &str) -> Option<&'static MethodDescriptor>;

    /// Checks the arguments of a method.
    ///
    /// # Errors
    /// If the method does not exist, or the arguments do not fit it.
    fn check(method: &str, arguments: &str) -> RpcResult<()>;

    /// Runs a command. The inner result is that of the method.
    ///
    /// # Errors
    /// If the command does not exist, or the arguments do not fit it. The state is unchanged then.
    fn run(state: &mut Self::State, cx: &ApplyContext, method: &str, arguments: &str) -> RpcResult<RpcResult<String>>;

    /// Answers a query. The inner result is that of the method, which is written as JSON later: that takes long if it
    /// is large, and does not need the state.
    ///
    /// # Errors
    /// If the query does not exist, or the arguments do not fit it.
    fn answer(state: &Self::State, cx: &ApplyContext, method: &str, arguments: &str)
    -> RpcResult<RpcResult<Unwritten>>;

    /// Whether the command with this name has `#[rpc(frees_space)]`.
    fn frees_space(method: &str) -> bool {
        let _ = method;
        false
    }

    /// Whether a timer, a task or its `then` has this name. [`Replicated::method`] knows none of those.
    #[doc(hidden)]
    fn is_timer(method: &str) -> bool {
        let _ = method;
        false
    }

    /// The methods with `#[rpc(task)]`.
    #[doc(hidden)]
    fn tasks() -> Vec<TaskType> {
        Vec::new()
    }

    /// Whether the method with this name returns an alias of `Result`, and lacks `#[rpc(err_is_reply)]`.
    #[doc(hidden)]
    fn returns_alias_of_result(method: &str) -> bool {
        let _ = method;
        false
    }

    /// Checks the call of a pending timer or task.
    #[doc(hidden)]
    fn check_timer(method: &str, arguments: &str) -> RpcResult<()> {
        if Self::is_timer(method) { Ok(()) } else { Self::check(method, arguments) }
    }

    /// The parts of the state that snapshots name.
    #[doc(hidden)]
    fn part_types() -> Tree<PartType> {
        Tree::Leaf(PartType {
            services: Self::services(),
            check: Self::State::check_snapshot,
            survey: Self::State::survey_snapshot,
        })
    }

    /// Those parts, in the same order.
    #[doc(hidden)]
    fn parts(state: &Self::State) -> Vec<&dyn Snapshot> {
        vec![state]
    }

    /// Like [`Replicated::parts`], to restore them.
    #[doc(hidden)]
    fn parts_mut(state: &mut Self::State) -> Vec<&mut dyn Snapshot> {
        vec![state]
    }

    /// The name of the method's only parameter, if that is the whole message.
    #[doc(hidden)]
    fn parameter(method: &str) -> Option<&'static str> {
        let _ = method;
        None
    }

    /// The arguments of a command as a whole message, without the members that it ignores. `None` if they have that
    /// form already.
    #[doc(hidden)]
    fn received(method: &str, arguments: &str) -> Option<String> {
        let _ = (method, arguments);
        None
    }

    /// Runs the `#[rpc(upgrade)]` method of the service with this [version name](ServiceDescriptor::version_name), if
    /// it has one.
    fn upgrade_service(state: &mut Self::State, cx: &ApplyContext, service: &str, to: u32) {
        let _ = (state, cx, service, to);
    }
}

/// The names of the methods that stream events. The other streams of replicated services are live queries.
pub(crate) fn event_streams_of(
    services: impl IntoIterator<Item = &'static ServiceDescriptor>,
) -> impl Iterator<Item = &'static str> {
    let methods = services.into_iter().filter(|service| service.is_replicated).flat_map(|service| service.methods);
    methods.filter(|method| method.is_stream() && !method.name.ends_with(".live")).map(|method| method.name)
}
