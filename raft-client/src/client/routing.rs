//! Which node a call goes to, how, and what to do if it was the wrong one.

use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use traitwire::http::{HeaderValue, header};
use traitwire::sync::Found;
use traitwire::{Call, CallOptions, Executed, Refusal, RpcClient, RpcError, RpcResult};

use super::attempts::{Deadline, GivenUp, Pause, before_next_look, within};
use super::discovery::Discovery;
use super::endpoint::{Endpoint, Forwarding};
use super::refusals::{Budget, Refusals};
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

/// How often a client sees several clusters before a call with a deadline fails.
const REFUSALS_MAX: usize = 3;
/// The pause before it compares the clusters again.
const REFUSAL_PAUSE: Duration = Duration::from_millis(50);

/// The value of `Connection` that keeps a connection out of the pool.
pub(super) static CLOSE: HeaderValue = HeaderValue::from_static("close");

/// Options for an attempt after which a TCP load balancer can pick another node.
pub fn on_new_connections() -> CallOptions {
    CallOptions::new().header(header::CONNECTION, CLOSE.clone())
}

/// Finds the node for each call.
#[derive(Debug)]
pub struct Router {
    discovery: Arc<Discovery>,
    pub sessions: Sessions,
    budget: Arc<Budget>,
}

/// How a node is called.
#[derive(Debug)]
pub enum Route {
    /// By the `rsm` methods, in which commands have request ids.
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
    /// Whether the current attempt asks the node to forward a command with its request id.
    is_forwarded: bool,
    /// Whether this call has turned away from a node.
    has_moved_on: bool,
    /// The error of the last attempt that was not cut short by the deadline.
    last: Option<Box<ReplyErr>>,
    /// `None` until a proxy has answered in the place of a node.
    refusals: Option<Box<Refusals>>,
}

impl Tries {
    /// Gives each attempt more time than usual.
    pub fn with_more_time(more_time: Duration) -> Self {
        Self { more_time, ..Self::default() }
    }

    /// How long the next attempt may take: 1 s, 2 s, 4 s and so on up to 64 s, and the extra time for a large command.
    fn time(&self) -> Duration {
        TRY_TIME * (1 << self.doublings) + self.more_time
    }

    /// The stub for the next attempt. Once its time has grown, it replaces the timeouts of the methods.
    ///
    /// A node gives up shortly before its deadline, so it gets twice the time of the attempt. Otherwise no attempt at a
    /// busy leader would use up its time, and the next one would not get more.
    fn with_timeout(&self, stub: RsmStub) -> RsmStub {
        if self.doublings > 0 { stub.with(CallOptions::new().timeout(2 * self.time())) } else { stub }
    }

    /// Notes that an attempt has used up its time. If the previous such attempt went to the same endpoint, the next
    /// one gets twice the time.
    fn note_slow(&mut self, endpoint: &Arc<Endpoint>) {
        let previous = std::mem::replace(&mut self.slow, Arc::downgrade(endpoint));
        if previous.ptr_eq(&self.slow) {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        }
    }

    /// Skips the pause before the next attempt, because a node has said where to go. Nodes may point at each other, so
    /// a call skips at most as many pauses as there are `nodes`.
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

    /// Notes the error of an attempt, and returns the error to report if the call ends now.
    pub fn reason(&mut self, error: ReplyErr, end: Option<Instant>) -> ReplyErr {
        // A last attempt that the deadline has cut short says less than the one before it, unless that named a leader.
        let is_cut_short = matches!(error, ReplyErr::NoAnswer { .. }) && end.is_some_and(|end| Instant::now() >= end);
        let names_leader = |error: &ReplyErr| matches!(error, ReplyErr::WrongLeader { leader: Some(_), .. });
        // `for_cluster` turns any failure to get an answer into `unavailable`, since another node may answer.
        let error = match self.last.take() {
            Some(previous) if is_cut_short && !names_leader(&previous) => previous.for_cluster(),
            Some(_) | None => error.for_cluster(),
        };
        self.last = Some(error.clone().into());
        error
    }

    /// Waits before the next attempt, unless `go_on_at_once` has skipped this pause. Ends the call with `error`
    /// instead if that is permanent, or the deadline is too near.
    pub async fn pause<D: Deadline>(&mut self, error: RpcError, deadline: D) -> Result<(), GivenUp<D::Missed>> {
        let is_over = deadline.at().is_some_and(|end| Instant::now() >= end);
        let has_hint = std::mem::take(&mut self.has_hint);
        if self.refusals.is_some() {
            return Box::pin(self.pause_after_refusals(error, deadline)).await;
        }
        if has_hint && !is_over {
            return Ok(());
        }
        self.pause.before_another(error, deadline).await
    }

    /// Waits until the next URL and the budget allow another attempt.
    async fn pause_after_refusals<D: Deadline>(
        &mut self,
        error: RpcError,
        deadline: D,
    ) -> Result<(), GivenUp<D::Missed>> {
        let Some(refusals) = &mut self.refusals else { return Ok(()) };
        let wait = refusals.wait(error.executed()).map_err(GivenUp::Invalid)?;
        // If the call ends here, its error tells a caller that would repeat it how long to wait.
        self.pause.at_least(wait, error.clone().with_retry_after(wait), deadline).await?;
        while !refusals.may_retry_now() {
            before_next_look(error.clone(), deadline).await?;
        }
        Ok(())
    }
}

impl Router {
    pub fn new(discovery: Discovery) -> Self {
        Self { discovery: Arc::new(discovery), sessions: Sessions::default(), budget: Arc::new(Budget::new()) }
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
    ///
    /// It fails only if the call has a deadline, `end`, and the nodes keep naming several clusters. Without a deadline,
    /// it waits for as long as they do.
    pub async fn settle(&self, end: Option<Instant>) -> RpcResult<()> {
        let mut refusals = 0;
        while !self.discovery.is_settled() {
            // The call itself needs the other half of the time.
            let left = end.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()) / 2);
            match Box::pin(timeout(left, self.discovery.settle())).await {
                // The nodes name several clusters. One that is rejoining may still name another cluster, so this tries
                // again. A call without a deadline waits until an operator has acted.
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

    /// The endpoint for the next attempt of a call, and how to call it. `Wrapped` puts the call inside an `rsm` method,
    /// where a command has a request id. `ByName` calls the service's own method, which any node passes on to the
    /// leader. Notes in `tries` whether a follower is asked to forward a wrapped command.
    pub fn route(&self, call: &Call, options: Option<&CallOptions>, tries: &mut Tries) -> (Arc<Endpoint>, Route) {
        let endpoint = self.discovery.current();
        // Without a descriptor, only the nodes know whether this is a command.
        // `forwarding` is `None` in the usual case, in which the endpoint is taken for the leader's.
        let forwarding =
            if call.descriptor.is_some() { self.discovery.forwarding(&endpoint) } else { Some(Forwarding::ByName) };
        tries.is_forwarded = forwarding == Some(Forwarding::WithRequestIds) && !call.is_read_only();
        let mut client = if tries.is_forwarded { endpoint.forwarding_client() } else { endpoint.client() };
        if let Some(options) = options {
            client = client.with(options.clone());
        }
        // Closing the connection afterwards lets a load balancer pick another node for the next attempt.
        if tries.has_moved_on && endpoint.may_be_balancer() {
            client = client.with(on_new_connections());
        }
        // A call is wrapped if it goes straight to the leader, or is a command that is forwarded with its request id.
        // All other forwarded calls go by name, and that includes every forwarded query.
        if forwarding.is_none() || tries.is_forwarded {
            (endpoint, Route::Wrapped(tries.with_timeout(RsmStub::new(client))))
        } else {
            (endpoint, Route::ByName(client))
        }
    }

    /// A random endpoint, for calls that any node answers. After a refusal, it is the one that was chosen for the call.
    pub fn any(&self, tries: &Tries) -> Arc<Endpoint> {
        if tries.refusals.is_some() { self.discovery.current() } else { self.discovery.any() }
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
        let attempt_end = began + tries.time();
        let until = end.map_or(attempt_end, |end| end.min(attempt_end));
        // If it is due, this refreshes the list of the members in the background. It does not wait until after the
        // call: by then the node may be gone, and with it the only way to learn where the others are.
        self.discovery.keep_up(endpoint, began);
        let result = within(Some(until), call).await;
        if let Some((refusal, error)) = result.as_ref().err().and_then(|error| refusal_in(error, endpoint)) {
            return Err(self.on_refusal(tries, endpoint, refusal, error));
        }
        match &result {
            // The call was sent and has failed before its time was up, so its connection broke.
            Err(ReplyErr::NoAnswer { submitted: true, .. }) if Instant::now() < until => {
                self.discovery.note_break(endpoint);
            }
            Err(ReplyErr::NoAnswer { .. }) => self.discovery.note_silence(endpoint),
            Ok(_) | Err(_) => endpoint.note_answer(),
        }
        match &result {
            Err(ReplyErr::WrongLeader { leader, submitted }) => {
                // A node that refuses a call and names `leader` is not that node, even if the endpoint was taken for
                // it. That does not hold once it has accepted the command: it may since have been elected again.
                if !submitted && let Some(leader) = leader {
                    endpoint.note_other_than(*leader);
                }
                tries.unanswered = 0;
                Box::pin(self.follow_hint(tries, endpoint, *leader, end)).await;
            }
            // Another server has taken over the URL of a node.
            Err(ReplyErr::Unimplemented(_)) if endpoint.is_in_cluster() => self.move_on(tries, endpoint),
            // A server without a cluster lacks the `rsm` methods, and is called by those of the service.
            Err(ReplyErr::Unimplemented(_)) => self.let_forward(tries, endpoint, Forwarding::ByName),
            Err(ReplyErr::NoAnswer { .. }) => self.on_no_answer(tries, endpoint, attempt_end),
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
        if let Some(refusals) = &mut tries.refusals {
            refusals.note_admission();
            if result.is_err() {
                self.avoid_refusing(refusals);
            }
        }
        result
    }

    /// Handles the answer of a proxy, which concerns only its URL. Returns the error of the attempt.
    #[cold]
    fn on_refusal(&self, tries: &mut Tries, endpoint: &Arc<Endpoint>, refusal: Refusal, error: &RpcError) -> ReplyErr {
        self.discovery.note_error(endpoint, error);
        self.discovery.note_silence(endpoint);
        if refusal == Refusal::Down {
            self.move_on(tries, endpoint);
        } else {
            // New connections would only add to the proxy's load.
            self.discovery.pass_over(endpoint);
        }
        let refusals = tries.refusals.get_or_insert_with(|| Refusals::new(self.budget.clone(), error.clone()).into());
        refusals.note(endpoint, refusal, error.clone());
        self.avoid_refusing(refusals);
        let submitted = error.executed() == Executed::Unknown;
        ReplyErr::NoAnswer { message: error.message().to_owned(), submitted, cause: None }
    }

    /// Turns away from the current endpoint, if this call may try another one sooner.
    fn avoid_refusing(&self, refusals: &mut Refusals) {
        let Some(chosen) = refusals.choose(self.discovery.in_turn()) else { return };
        if !Arc::ptr_eq(&chosen, &self.discovery.current()) {
            // The refusing URL may be that of the leader.
            if self.discovery.forwarding(&chosen).is_none() {
                self.discovery.let_forward(&chosen, Forwarding::WithRequestIds, FORWARD_TIME);
            }
            self.discovery.prefer(&chosen);
        }
    }

    /// Decides whether a node that has not answered gets another attempt.
    ///
    /// A bad network also loses calls to the right node, which shows at once because the connection ends. So a node
    /// gets several attempts, unless it has used up all the time of one and may hang.
    fn on_no_answer(&self, tries: &mut Tries, endpoint: &Arc<Endpoint>, attempt_end: Instant) {
        tries.unanswered += 1;
        let has_timed_out = Instant::now() >= attempt_end;
        if has_timed_out {
            tries.note_slow(endpoint);
        }
        // This call has just given up on the same node, and others have sent it back there: see `SUSPECT_TIME`.
        let is_suspect =
            tries.given_up.is_some_and(|(node, since)| endpoint.id() == Some(node) && since.elapsed() < SUSPECT_TIME);
        let gives_up = is_suspect || has_timed_out || tries.unanswered >= TRIES_PER_NODE;
        if !gives_up {
            return;
        }
        tries.unanswered = 0;
        if tries.given_up.is_none() {
            tries.given_up = endpoint.id().map(|node| (node, Instant::now()));
        }
        self.move_on(tries, endpoint);
    }

    /// Directs the next attempt to the `leader` that the node at `endpoint` has named. If the client cannot reach that
    /// leader, the node is asked to forward calls.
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
        match self.discovery.find(leader, endpoint, now + left.min(TRY_TIME)).await {
            // The leader is within reach, so calls go there directly, and no node needs to forward them.
            Some(found) if !Arc::ptr_eq(&found, endpoint) => {
                endpoint.stop_forwarding();
                found.stop_forwarding();
                self.discovery.prefer(&found);
                tries.go_on_at_once(self.len());
            }
            // The hint leads back to the endpoint that has just refused.
            Some(_) => self.move_on(tries, endpoint),
            None => self.let_forward(tries, endpoint, Forwarding::WithRequestIds),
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

    /// The session of this client. If there is none, this opens one at `endpoint`, while other commands wait for it.
    /// An error says that the command was not submitted.
    pub async fn session(
        &self,
        endpoint: &Arc<Endpoint>,
        stub: &RsmStub,
        tries: &mut Tries,
        end: Option<Instant>,
    ) -> Result<Arc<Session>, ReplyErr> {
        let found = within(end, async { Ok::<_, ReplyErr>(self.sessions.find().await) }).await;
        let turn = match found.map_err(ReplyErr::not_submitted)? {
            Found::Value(session) => return Ok(session),
            Found::Turn(turn) => turn,
        };
        // If the reply is lost, a session stays open that nobody uses, which is harmless.
        match self.call(endpoint, tries, end, pin!(stub.open_session())).await {
            Ok(reply) => Ok(turn.finish(Session::new(reply.session))),
            Err(error) => {
                if end.is_none_or(|end| Instant::now() < end) {
                    turn.fail();
                }
                Err(error.not_submitted())
            }
        }
    }
}

/// The answer of a proxy in the error of an attempt.
fn refusal_in<'a>(error: &'a ReplyErr, endpoint: &Endpoint) -> Option<(Refusal, &'a RpcError)> {
    match error {
        ReplyErr::NoAnswer { cause: Some(error), .. } | ReplyErr::Failed(error) => Some((error.refusal()?, error)),
        // Some proxies answer 404 while no node is ready. At first, that may also be a server without a cluster.
        ReplyErr::Unimplemented(error) if endpoint.is_in_cluster() => error.refusal().map(|_| (Refusal::Busy, error)),
        _ => None,
    }
}
