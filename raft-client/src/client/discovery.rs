//! Keeps the endpoints of a client up to date: it asks nodes for the members of the cluster, so that a client whose
//! nodes have all been replaced still reaches it.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use traitwire::sync::{Mutex, RwLock};
use traitwire::{Code, RpcClient, RpcError, RpcResult};

use super::endpoint::{Endpoint, Forwarding, millis};
use super::endpoints::{Endpoints, Server};
use crate::services::member::{MemberErr, MemberList, Members as _, MembersStub};
use crate::services::raft::{ClusterId, NodeId};
use crate::services::rsm::Rsm as _;

/// How often a client in use asks for the members, unless something shows earlier that they may have changed.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// How soon it asks again if a list is lost on its way.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How long the answer may take.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// How often a node is asked for its id within that time, if the answers are lost.
const ASK_TIMES: usize = 10;
/// How long the first call waits for nodes that do not say to which cluster they belong.
const FIRST_ANSWER_TIME: Duration = Duration::from_millis(300);

/// Makes the client for a URL.
pub type Connect = Box<dyn Fn(&str) -> RpcClient + Send + Sync>;

/// The endpoints, and how to learn of more.
pub struct Discovery {
    endpoints: RwLock<Endpoints>,
    /// Without it, the client keeps to the endpoints that the caller has named.
    connect: Option<Connect>,
    created: Instant,
    schedule: Schedule,
    /// Whether the clusters of the nodes that the caller has named were compared.
    is_settled: AtomicBool,
    /// The comparison, which goes on if the calls that wait for it are given up.
    settling: Mutex<Option<watch::Receiver<Option<RpcResult<()>>>>>,
    /// Held by a call that looks for a node, so that others wait for its result instead of looking as well.
    finding: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Discovery").field("is_settled", &self.is_settled).finish_non_exhaustive()
    }
}

/// When to ask for the members, in milliseconds after the client was created.
#[derive(Default)]
struct Schedule {
    due_ms: AtomicU64,
}

impl Schedule {
    /// Whether it is time to ask. Only one caller gets `true`; the next time comes [`ASK_EVERY`] later.
    fn begin(&self, now_ms: u64) -> bool {
        let due_ms = self.due_ms.load(Ordering::Relaxed);
        if now_ms < due_ms {
            return false;
        }
        let next_ms = now_ms + millis(ASK_EVERY);
        self.due_ms.compare_exchange(due_ms, next_ms, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// The list was lost. If something has called for another one meanwhile, that stays due at once.
    fn retry(&self, now_ms: u64) {
        self.due_ms.fetch_min(now_ms + millis(ASK_AGAIN_AFTER), Ordering::Relaxed);
    }

    /// Makes the next call ask: what the client knows may be out of date.
    fn expire(&self) {
        self.due_ms.store(0, Ordering::Relaxed);
    }
}

impl Discovery {
    /// Uses these clients, and no others.
    pub fn with_clients(clients: impl IntoIterator<Item = RpcClient>) -> Self {
        Self::new(clients.into_iter().map(|client| Endpoint::given(client, None)), None)
    }

    /// Begins with these URLs, and learns the others from the nodes there.
    pub fn with_urls(urls: impl IntoIterator<Item = String>, connect: Connect) -> Self {
        let given: Vec<_> = urls.into_iter().map(|url| Endpoint::given(connect(&url), url.parse().ok())).collect();
        Self::new(given, Some(connect))
    }

    fn new(given: impl IntoIterator<Item = Endpoint>, connect: Option<Connect>) -> Self {
        let endpoints = Endpoints::new(given);
        Self {
            // Settled means that calls need not wait for a check that all URLs lead to one cluster. There is nothing to
            // compare for a single URL, or without `connect`, where the caller has given clients instead of URLs.
            is_settled: AtomicBool::new(connect.is_none() || endpoints.all().len() == 1),
            endpoints: RwLock::new(endpoints),
            connect,
            settling: Mutex::default(),
            created: Instant::now(),
            schedule: Schedule::default(),
            finding: tokio::sync::Mutex::default(),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Endpoints> {
        self.endpoints.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Endpoints> {
        self.endpoints.write()
    }

    /// The milliseconds since the client was created. It is at least 1, because endpoints use 0 for "never".
    fn now_ms(&self) -> u64 {
        millis(self.created.elapsed()).max(1)
    }

    /// The number of endpoints.
    pub(super) fn len(&self) -> usize {
        self.read().all().len()
    }

    /// The URLs of the endpoints.
    pub(super) fn urls(&self) -> Vec<String> {
        self.read().all().iter().filter_map(|endpoint| Some(endpoint.url.as_ref()?.to_string())).collect()
    }

    /// The cluster to which the endpoints belong, if any of them has said so.
    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.read().cluster_id()
    }

    /// Whether calls can go ahead without [`Discovery::settle`].
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Relaxed)
    }

    /// Checks that the nodes that the caller has named belong to one cluster. `Ok` does not prove that: if none of
    /// them answers, the client stays unsettled, and the next call checks again.
    ///
    /// # Errors
    /// If there are several clusters.
    pub(super) async fn settle(self: &Arc<Self>) -> RpcResult<()> {
        let mut settling = self.settling();
        let settled = settling.wait_for(Option::is_some).await;
        match settled.as_deref() {
            Ok(Some(result)) => result.clone(),
            // The task was dropped, as when its runtime shuts down.
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// The receiver of the result of `settle`, which is `None` until the comparison ends. Spawns a task for a new
    /// comparison unless one is under way.
    fn settling(self: &Arc<Self>) -> watch::Receiver<Option<RpcResult<()>>> {
        let mut settling = self.settling.lock();
        if let Some(running) = &*settling {
            let has_result = running.borrow().is_some();
            let is_task_alive = running.has_changed().is_ok();
            if !has_result && is_task_alive {
                return running.clone();
            }
        }
        let (settled, running) = watch::channel(None);
        let discovery = self.clone();
        tokio::spawn(async move {
            // This asks the endpoints what they are, looking for no node in particular, and compares their clusters.
            let identified = discovery.identify(None, FIRST_ANSWER_TIME, Endpoint::is_confirmed).await;
            let has_answer = identified == Ok(true);
            if has_answer {
                discovery.is_settled.store(true, Ordering::Relaxed);
            }
            settled.send_replace(Some(identified.map(|_| ())));
        });
        settling.insert(running).clone()
    }

    /// The endpoint to call first.
    pub(super) fn current(&self) -> Arc<Endpoint> {
        self.read().current().clone()
    }

    /// The endpoints that calls may go to, from the current one on.
    pub(super) fn in_turn(&self) -> Vec<Arc<Endpoint>> {
        let known = self.read();
        let mut endpoints = known.all().to_vec();
        let current = endpoints.iter().position(|endpoint| Arc::ptr_eq(endpoint, known.current()));
        endpoints.rotate_left(current.unwrap_or(0));
        endpoints.retain(|endpoint| endpoint.is_confirmed());
        endpoints
    }

    pub(super) fn note_error(&self, endpoint: &Endpoint, error: &RpcError) {
        endpoint.note_error(error, self.now_ms());
    }

    /// A random endpoint.
    pub(super) fn any(&self) -> Arc<Endpoint> {
        self.read().any(self.now_ms()).clone()
    }

    /// Switches from this endpoint to another one, and makes the next call ask for the members. If the URL may be a
    /// load balancer, it also gets new connections.
    pub(super) fn move_on(&self, from: &Arc<Endpoint>) {
        from.reconnect(self.now_ms());
        self.pass_over(from);
    }

    /// The same, but the connections stay.
    pub(super) fn pass_over(&self, from: &Arc<Endpoint>) {
        // This is false if another call has switched away from the endpoint already.
        if self.write().move_on(from, self.now_ms()) {
            self.schedule.expire();
        }
    }

    /// Calls this endpoint first.
    pub(super) fn prefer(&self, endpoint: &Arc<Endpoint>) {
        if self.write().prefer(endpoint) {
            self.schedule.expire();
        }
    }

    /// How the node at this endpoint forwards commands to the leader, if it currently does.
    pub(super) fn forwarding(&self, endpoint: &Endpoint) -> Option<Forwarding> {
        endpoint.forwarding(|| self.now_ms())
    }

    /// Lets the node at this endpoint forward calls for a while.
    pub(super) fn let_forward(&self, endpoint: &Endpoint, how: Forwarding, time: Duration) {
        endpoint.forward_until(how, self.now_ms().saturating_add(millis(time)));
    }

    /// Notes that a connection broke during a call.
    pub(super) fn note_break(&self, endpoint: &Endpoint) {
        if endpoint.note_break(self.now_ms()) {
            self.schedule.expire();
        }
    }

    /// Notes that an endpoint has not answered a call. Its node may have moved, which the next node that answers knows;
    /// later there may be none left to ask.
    pub(super) fn note_silence(&self, endpoint: &Endpoint) {
        if endpoint.note_silence(self.now_ms()) {
            self.schedule.expire();
        }
    }

    /// The endpoint of the node with this id, which the node at `from` has named as the leader. If none is known, asks
    /// the caller's other URLs for their ids until `until`.
    /// Returns `None` if no reachable endpoint has that id by then.
    pub(super) async fn find(&self, id: NodeId, from: &Endpoint, until: Instant) -> Option<Arc<Endpoint>> {
        let with_id = || self.read().with_id(id, self.now_ms()).cloned();
        if let Some(found) = with_id() {
            return Some(found);
        }
        // Half of the time is enough for an answer, and a node that hangs must not take all of it.
        let time = || until.saturating_duration_since(Instant::now()) / 2;
        let look = async {
            let _finding = self.finding.lock().await;
            if with_id().is_none() {
                self.identify(Some(id), time(), |other| other.is_given && !std::ptr::eq(other, from)).await?;
            }
            Ok::<_, RpcError>(())
        };
        // However the search ends, what it has found is in the endpoints.
        let _ = timeout_at(until, look).await;
        with_id()
    }

    /// Asks endpoints concurrently which node of which cluster they lead to, and records the answers. It asks only
    /// those that `among` accepts and that have something to reveal, and gives each `time` to answer. It stops early
    /// once node `wanted`, if any, has answered. Returns whether any server has answered.
    ///
    /// # Errors
    /// If the nodes belong to several clusters, and the client has used none of them yet.
    async fn identify(
        &self,
        wanted: Option<NodeId>,
        time: Duration,
        among: impl Fn(&Endpoint) -> bool,
    ) -> RpcResult<bool> {
        let mut asked = tokio::task::JoinSet::new();
        let now_ms = self.now_ms();
        for endpoint in self.endpoints_to_identify(wanted, |endpoint| among(endpoint) && endpoint.takes_probes(now_ms))
        {
            asked.spawn(async move {
                let answer = timeout(time, ask_identity(&endpoint, now_ms)).await.ok().flatten()?;
                endpoint.note_answer();
                Some((endpoint, answer))
            });
        }
        let mut has_answer = false;
        let mut found = Vec::new();
        while let Some(joined) = asked.join_next().await {
            let Ok(Some((endpoint, answer))) = joined else { continue };
            has_answer = true;
            let IdentityAnswer::Revealed(server) = answer else { continue };
            let is_wanted = wanted.is_some() && wanted == server.id();
            found.push((endpoint, server));
            if is_wanted {
                break;
            }
        }
        // This records the ids. If it finds several clusters, later calls must compare them again.
        self.write().identified(&found).map_err(|several| {
            self.is_settled.store(false, Ordering::Relaxed);
            RpcError::new(Code::FailedPrecondition, several.to_string()).not_executed()
        })?;
        Ok(has_answer)
    }

    /// The endpoints that are worth asking for their identity, of those that `among` accepts: each whose node is
    /// unknown, and each of node `wanted`, which was lost and may be back. Load balancers have no id of their own, and
    /// are left out. If no node is wanted and the client has no cluster yet, all are worth asking.
    fn endpoints_to_identify(&self, wanted: Option<NodeId>, among: impl Fn(&Endpoint) -> bool) -> Vec<Arc<Endpoint>> {
        let known = self.read();
        // Until the client has a cluster, it compares the clusters of all endpoints.
        let compares_clusters = wanted.is_none() && known.cluster_id().is_none();
        let needs_id = |endpoint: &Endpoint| {
            let is_unknown_or_wanted = endpoint.id().is_none() || endpoint.id() == wanted;
            is_unknown_or_wanted && !endpoint.is_balancer()
        };
        let is_asked = |endpoint: &&Arc<Endpoint>| among(endpoint) && (compares_clusters || needs_id(endpoint));
        known.all().iter().filter(is_asked).cloned().collect()
    }

    /// Probes lost endpoints and asks the node at `from` for the members, if that is due. Both run in the background,
    /// while the caller calls the same node.
    pub(super) fn keep_up(self: &Arc<Self>, from: &Arc<Endpoint>, now: Instant) {
        // As in `now_ms`, a time is at least 1, because 0 stands for "never".
        let now_ms = millis(now.saturating_duration_since(self.created)).max(1);
        if !self.schedule.begin(now_ms) {
            return;
        }
        // The leader is not known before the list arrives.
        self.probe(None);
        if self.connect.is_none() || !from.takes_probes(now_ms) {
            return;
        }
        let discovery = self.clone();
        let from = from.clone();
        tokio::spawn(async move {
            // The list is fetched at once, because `from` may soon be gone. It is used last: by then the client knows
            // which of the members it can already reach at a URL of the caller.
            let (list, identified) =
                tokio::join!(discovery.list(&from), discovery.identify(None, ANSWER_TIME, Endpoint::is_confirmed));
            if identified.is_ok()
                && let Some(list) = list
            {
                // `follow` adds the URLs of new members. Calls avoid those until they have answered a probe.
                discovery.follow(&list);
                discovery.probe(list.leader);
            }
        });
    }

    /// Probes the endpoints that calls avoid. Calls are no longer forwarded once `leader` has answered.
    fn probe(self: &Arc<Self>, leader: Option<NodeId>) {
        for endpoint in self.read().all() {
            // This is false for an endpoint that calls do not avoid, or that was probed a moment ago.
            let is_due = endpoint.begin_probe(self.now_ms());
            if !is_due {
                continue;
            }
            let discovery = self.clone();
            let avoided = endpoint.clone();
            tokio::spawn(timeout(ANSWER_TIME, async move {
                avoided.probe(discovery.now_ms()).await;
                let is_leader = leader.is_some() && avoided.id() == leader;
                if is_leader && avoided.is_reachable(discovery.now_ms()) {
                    discovery.current().stop_forwarding();
                }
            }));
        }
    }

    /// Fetches the list of members. `None` if that fails, or if the client could not connect to new URLs anyway.
    async fn list(&self, from: &Endpoint) -> Option<MemberList> {
        let can_connect = self.connect.is_some();
        if !can_connect {
            return None;
        }
        match timeout(ANSWER_TIME, MembersStub::new(from.client()).list()).await {
            Ok(Ok(list)) => Some(list),
            Ok(Err(MemberErr::NoAnswer { .. })) | Err(_) => {
                self.schedule.retry(self.now_ms());
                None
            }
            // For example, a server without a cluster has no members. Asking again sooner would not help.
            Ok(Err(_)) => None,
        }
    }

    /// Updates the endpoints from a list of the members, unless the client keeps to those that the caller has named.
    fn follow(&self, list: &MemberList) {
        if let Some(connect) = &self.connect {
            self.write().follow(list, connect, self.now_ms());
        }
    }
}

/// The answer of a server that was asked what it is.
enum IdentityAnswer {
    Revealed(Server),
    /// The server is there, but reveals its identity only to other callers.
    Denied,
}

/// Asks the server at an endpoint what it is. `None` if all [`ASK_TIMES`] calls fail, or a proxy answers.
async fn ask_identity(endpoint: &Endpoint, now_ms: u64) -> Option<IdentityAnswer> {
    for _ in 0..ASK_TIMES {
        match endpoint.rsm().status().await {
            Ok(status) => return Some(IdentityAnswer::Revealed(Server::Node(Box::new(status)))),
            Err(error) => match error.code() {
                Code::Unimplemented => return Some(IdentityAnswer::Revealed(Server::Alone)),
                _ if error.refusal().is_some() => {
                    endpoint.note_error(&error, now_ms);
                    return None;
                }
                Code::Unauthenticated | Code::PermissionDenied => return Some(IdentityAnswer::Denied),
                _ => {}
            },
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_asked_for_at_once_after_a_change_and_regularly_otherwise() {
        let schedule = Schedule::default();
        let asks = |from_ms: u64, to_ms: u64| -> Vec<u64> {
            (from_ms..to_ms).filter(|now_ms| schedule.begin(*now_ms)).collect()
        };
        assert_eq!(asks(1, 7_000), [1, 3_001, 6_001], "the first call asks already");
        schedule.expire();
        assert_eq!(asks(7_000, 9_000), [7_000]);
        schedule.retry(9_000);
        assert_eq!(asks(9_000, 12_000), [9_100]);
        schedule.expire();
        schedule.retry(12_000);
        assert_eq!(asks(12_000, 13_000), [12_000], "a lost list does not delay one that is due");
    }
}
