//! Which node a call goes to, how, and what to do if it was the wrong one.

use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use traitwire::http::{HeaderValue, header};
use traitwire::{Call, CallOptions, RpcClient, RpcError, RpcResult};

use super::attempts::{Deadline, GivenUp, Pause, within};
use super::discovery::{Discovery, Search};
use super::endpoint::{Endpoint, Forwarding};
use super::session::{Session, Sessions};
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::{ReplyErr, Rsm as _, RsmStub};

/// If a node does not answer within this time, the client tries another one.
const TRY_TIME: Duration = Duration::from_secs(1);

/// How often that time may double for a call whose node is slow but not gone, as with a large reply on a slow link.
const DOUBLINGS_MAX: u32 = 6;

/// How long a node forwards calls to a leader that the client cannot reach. Then the client looks for the leader again.
const FORWARD_TIME: Duration = Duration::from_secs(10);

/// The number of calls that a node may lose before the client turns to another one.
const TRIES_PER_NODE: usize = 3;

/// How long the followers of a dead leader usually still name it. In this time, a call that has given up on a node
/// gives it a single try. If they name it for longer, it is probably alive behind a network that loses calls.
const SUSPECT_TIME: Duration = Duration::from_millis(400);

/// How often a client sees several clusters before its call fails, and the pause between.
const REFUSALS_MAX: usize = 3;
const REFUSAL_PAUSE: Duration = Duration::from_millis(50);

/// The value of `Connection` that keeps a connection out of the pool.
pub(super) static CLOSE: HeaderValue = HeaderValue::from_static("close");

/// Options for an attempt after which a TCP load balancer can pick another node.
pub(crate) fn closing() -> CallOptions {
    CallOptions::new().header(header::CONNECTION, CLOSE.clone())
}

/// Finds the node for each call.
#[derive(Debug)]
pub struct Router {
    discovery: Arc<Discovery>,
    pub sessions: Sessions,
}

/// How a node is called.
#[derive(Debug)]
pub enum Route {
    /// By the `rsm` methods, in which commands have tickets.
    Wrapped(RsmStub),
    /// By the methods of the service itself, which any node forwards.
    ByName(RpcClient),
}

/// The attempts of one call so far.
#[derive(Debug, Default)]
pub struct Tries {
    /// How much longer than usual a node may take, because a large command is slow on slow links.
    more_time: Duration,
    /// The endpoint of the last attempt that has used up its time.
    slow: Weak<Endpoint>,
    /// How often that has happened at the same endpoint again, because the call has found no better one.
    doublings: u32,
    pause: Pause,
    /// The number of attempts that the current node has not answered.
    unanswered: usize,
    /// The first node that this call has given up on, and when.
    given_up: Option<(NodeId, Instant)>,
    /// The number of nodes in a row that have refused the call.
    refused: usize,
    /// Whether the next attempt goes to a node that is said to lead, and so needs no pause.
    has_hint: bool,
    /// Whether the current attempt asks the node to forward a command with its ticket.
    is_forwarded: bool,
    /// Whether this call has turned away from a node.
    has_moved_on: bool,
    /// The error of the last attempt that was not cut short by the deadline.
    last: Option<Box<ReplyErr>>,
}

impl Tries {
    /// Gives each attempt more time than usual.
    pub fn with_more_time(more_time: Duration) -> Self {
        Self { more_time, ..Self::default() }
    }

    /// How long the next attempt may take.
    fn time(&self) -> Duration {
        TRY_TIME * (1 << self.doublings) + self.more_time
    }

    /// The stub for the next attempt. Once its time has grown, it replaces the timeouts of the methods.
    fn patient(&self, stub: RsmStub) -> RsmStub {
        if self.doublings > 0 { stub.with(CallOptions::new().timeout(self.time())) } else { stub }
    }

    fn note_slow(&mut self, endpoint: &Arc<Endpoint>) {
        if std::mem::replace(&mut self.slow, Arc::downgrade(endpoint)).ptr_eq(&self.slow) {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        }
    }

    /// Another node is said to be the right one. Nodes may point at each other, so only one hint for each node is
    /// believed.
    pub fn go_on_at_once(&mut self, nodes: usize) {
        self.refused += 1;
        self.has_hint = self.refused <= nodes;
    }

    /// Whether the attempt may share a batch. Retries go alone, because the batch may have caused the failure.
    pub fn may_batch(&self) -> bool {
        self.is_first() && !self.is_forwarded
    }

    /// Whether no attempt has failed yet.
    pub fn is_first(&self) -> bool {
        self.last.is_none()
    }

    /// The reason to report if the call ends now.
    pub fn reason(&mut self, error: ReplyErr, end: Option<Instant>) -> ReplyErr {
        // A last attempt that the deadline has cut short says less than the one before it, unless that named a leader.
        let is_cut_short = matches!(error, ReplyErr::NoAnswer { .. }) && end.is_some_and(|end| Instant::now() >= end);
        let last = self.last.take().filter(|last| !matches!(**last, ReplyErr::WrongLeader { leader: Some(_), .. }));
        let error = last.filter(|_| is_cut_short).map_or(error, |last| *last).for_cluster();
        self.last = Some(error.clone().into());
        error
    }

    /// Waits before the next attempt, or ends the call with `error`.
    pub async fn pause<D: Deadline>(&mut self, error: RpcError, deadline: D) -> Result<(), GivenUp<D::Missed>> {
        let is_over = deadline.at().is_some_and(|end| Instant::now() >= end);
        if std::mem::take(&mut self.has_hint) && !is_over {
            return Ok(());
        }
        self.pause.before_another(error, deadline).await
    }
}

impl Router {
    pub fn new(discovery: Discovery) -> Self {
        Self { discovery: Arc::new(discovery), sessions: Sessions::default() }
    }

    /// The number of endpoints.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.discovery.len()
    }

    /// The URLs that the client knows.
    pub fn urls(&self) -> Vec<String> {
        self.discovery.urls()
    }

    /// Waits until the client knows that the nodes it was given belong to one cluster. A call with little time goes on
    /// if one of them does not answer.
    pub async fn settle(&self, end: Option<Instant>) -> RpcResult<()> {
        let mut refusals = 0;
        while !self.discovery.is_settled() {
            let left = end.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()) / 2);
            match Box::pin(timeout(left, self.discovery.settle())).await {
                // A node that is just being taken back may still name another cluster. A call without a deadline waits
                // until an operator has acted.
                Ok(Err(error)) => {
                    refusals += 1;
                    if end.is_some() && refusals == REFUSALS_MAX {
                        return Err(error);
                    }
                    sleep(REFUSAL_PAUSE.min(left)).await;
                }
                // Without any answer, the call itself learns why.
                Ok(Ok(())) | Err(_) => break,
            }
        }
        Ok(())
    }

    /// The cluster of the nodes, if any of them has said so.
    ///
    /// # Errors
    /// If there are several.
    pub async fn cluster_id(&self) -> RpcResult<Option<ClusterId>> {
        self.discovery.settle().await?;
        Ok(self.discovery.cluster_id())
    }

    /// The endpoint for the next attempt of a call, and how to call it.
    pub fn route(&self, call: &Call, options: Option<&CallOptions>, tries: &mut Tries) -> (Arc<Endpoint>, Route) {
        let endpoint = self.discovery.current();
        // Without a descriptor, only the nodes know whether this is a command.
        let forwarding =
            if call.descriptor.is_some() { self.discovery.forwarding(&endpoint) } else { Some(Forwarding::ByName) };
        tries.is_forwarded = forwarding == Some(Forwarding::WithTickets) && !call.is_read_only();
        let mut client = if tries.is_forwarded { endpoint.forwarding_client() } else { endpoint.client() };
        if let Some(options) = options {
            client = client.with(options.clone());
        }
        if tries.has_moved_on && endpoint.may_be_balancer() {
            client = client.with(closing());
        }
        if forwarding.is_none() || tries.is_forwarded {
            (endpoint, Route::Wrapped(tries.patient(RsmStub::new(client))))
        } else {
            (endpoint, Route::ByName(client))
        }
    }

    /// A random endpoint, for calls that any node answers.
    pub fn any(&self) -> Arc<Endpoint> {
        self.discovery.any()
    }

    /// Awaits the answer to a call of `endpoint`. If that was not the right one to call, the next call goes elsewhere.
    ///
    /// `call` is borrowed, because each `async` function that takes a future by value keeps another copy of it.
    pub async fn call<T>(
        &self,
        endpoint: &Arc<Endpoint>,
        tries: &mut Tries,
        end: Option<Instant>,
        call: Pin<&mut impl Future<Output = Result<T, ReplyErr>>>,
    ) -> Result<T, ReplyErr> {
        let began = Instant::now();
        let soon = began + tries.time();
        let until = end.map_or(soon, |end| end.min(soon));
        // At the same time as the call: after it, the node may be gone, and with it the only way to learn where the
        // others are.
        self.discovery.keep_up(endpoint, began);
        let result = within(Some(until), call).await;
        match &result {
            Err(ReplyErr::NoAnswer { submitted: true, .. }) if Instant::now() < until => {
                self.discovery.note_break(endpoint);
            }
            Err(ReplyErr::NoAnswer { .. }) => self.discovery.note_silence(endpoint),
            Ok(_) | Err(_) => endpoint.note_answer(),
        }
        match &result {
            Err(ReplyErr::WrongLeader { leader, submitted }) => {
                // A node that has accepted the command may since have been elected again.
                if let (Some(leader), false) = (leader, submitted) {
                    endpoint.note_other_than(*leader);
                }
                tries.unanswered = 0;
                Box::pin(self.follow_hint(tries, endpoint, *leader, end)).await;
            }
            // Another server has taken over the URL of a node.
            Err(ReplyErr::Unimplemented(_)) if endpoint.is_in_cluster() => self.move_on(tries, endpoint),
            Err(ReplyErr::Unimplemented(_)) => self.let_forward(tries, endpoint, Forwarding::ByName),
            Err(ReplyErr::NoAnswer { .. }) => {
                // A bad network also loses calls to the right node, which shows at once because the connection ends. A
                // node that has used up all its time may hang.
                tries.unanswered += 1;
                let has_run_out = Instant::now() >= soon;
                if has_run_out {
                    tries.note_slow(endpoint);
                }
                let is_suspect =
                    |(node, since): (NodeId, Instant)| endpoint.id() == Some(node) && since.elapsed() < SUSPECT_TIME;
                if tries.given_up.is_some_and(is_suspect) || tries.unanswered >= TRIES_PER_NODE || has_run_out {
                    tries.unanswered = 0;
                    tries.given_up = tries.given_up.or(endpoint.id().map(|node| (node, Instant::now())));
                    self.move_on(tries, endpoint);
                }
            }
            Ok(_) => {}
            Err(
                ReplyErr::NoSession
                | ReplyErr::TooManyUnanswered
                | ReplyErr::Exhausted(_)
                | ReplyErr::Invalid(_)
                | ReplyErr::NotYetKnown(_)
                | ReplyErr::Failed(_),
            ) => {}
        }
        result
    }

    async fn follow_hint(
        &self,
        tries: &mut Tries,
        endpoint: &Arc<Endpoint>,
        leader: Option<NodeId>,
        end: Option<Instant>,
    ) {
        let Some(leader) = leader else { return self.move_on(tries, endpoint) };
        // The call itself needs the rest of the time.
        let now = Instant::now();
        let left = end.map_or(TRY_TIME, |end| end.saturating_duration_since(now) / 2);
        // Only a node of an earlier release refuses to forward. There, a ticket is worth the wait for the leader's URL.
        let (search, how) = if tries.is_forwarded {
            (Search::Members, Forwarding::ByName)
        } else {
            (Search::Given, Forwarding::WithTickets)
        };
        match self.discovery.find(leader, endpoint, search, now + left.min(TRY_TIME)).await {
            Some(found) if !Arc::ptr_eq(&found, endpoint) => {
                endpoint.stop_forwarding();
                found.stop_forwarding();
                self.discovery.prefer(&found);
                tries.go_on_at_once(self.len());
            }
            Some(_) => self.move_on(tries, endpoint),
            None => self.let_forward(tries, endpoint, how),
        }
    }

    fn move_on(&self, tries: &mut Tries, from: &Arc<Endpoint>) {
        tries.has_moved_on = true;
        self.discovery.move_on(from);
    }

    /// Lets the node forward calls for a while, because the client cannot reach the leader or the server has none.
    fn let_forward(&self, tries: &mut Tries, endpoint: &Endpoint, how: Forwarding) {
        self.discovery.let_forward(endpoint, how, FORWARD_TIME);
        tries.go_on_at_once(self.len());
    }

    /// The session of this client. The first put opens it.
    pub async fn session(
        &self,
        endpoint: &Arc<Endpoint>,
        stub: &RsmStub,
        tries: &mut Tries,
        end: Option<Instant>,
    ) -> Result<Arc<Session>, ReplyErr> {
        let mut current = within(end, async { Ok::<_, ReplyErr>(self.sessions.current().await) })
            .await
            .map_err(ReplyErr::not_submitted)?;
        if let Some(session) = &*current {
            return Ok(session.clone());
        }
        // If the reply is lost, a session stays open that nobody uses, which is harmless.
        let reply =
            self.call(endpoint, tries, end, pin!(stub.open_session())).await.map_err(ReplyErr::not_submitted)?;
        let session = Session::new(reply.session);
        *current = Some(session.clone());
        Ok(session)
    }
}
