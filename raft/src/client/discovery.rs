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

/// Which URLs a call waits for while it looks for the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    /// Those that the caller has named.
    Given,
    /// Also those of the members.
    Members,
}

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
        let next_ms = now_ms + millis(ASK_EVERY);
        let order = Ordering::Relaxed;
        now_ms >= due_ms && self.due_ms.compare_exchange(due_ms, next_ms, order, order).is_ok()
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
        Self::new(clients.into_iter().map(|client| Endpoint::new(client, None, true)), None)
    }

    /// Begins with these URLs, and learns the others from the nodes there.
    pub fn with_urls(urls: impl IntoIterator<Item = String>, connect: Connect) -> Self {
        let given: Vec<_> = urls.into_iter().map(|url| Endpoint::new(connect(&url), url.parse().ok(), true)).collect();
        Self::new(given, Some(connect))
    }

    fn new(given: impl IntoIterator<Item = Endpoint>, connect: Option<Connect>) -> Self {
        let endpoints = Endpoints::new(given);
        Self {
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

    fn now_ms(&self) -> u64 {
        // 0 means never.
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

    pub(super) fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Relaxed)
    }

    /// Compares the clusters of the nodes that the caller has named. Without an answer, the next call does so again.
    ///
    /// # Errors
    /// If there are several clusters.
    pub(super) async fn settle(self: &Arc<Self>) -> RpcResult<()> {
        let mut settling = self.settling();
        let settled = settling.wait_for(Option::is_some).await;
        // The runtime may be shutting down.
        settled.map_or(Ok(()), |settled| settled.clone().unwrap_or(Ok(())))
    }

    /// The result of the comparison that is under way, or else of a new one.
    fn settling(self: &Arc<Self>) -> watch::Receiver<Option<RpcResult<()>>> {
        let mut settling = self.settling.lock();
        if let Some(running) =
            settling.as_ref().filter(|running| running.borrow().is_none() && running.has_changed().is_ok())
        {
            return running.clone();
        }
        let (settled, running) = watch::channel(None);
        let discovery = self.clone();
        tokio::spawn(async move {
            let identified = discovery.identify(None, FIRST_ANSWER_TIME, Endpoint::is_confirmed).await;
            discovery.is_settled.fetch_or(identified == Ok(true), Ordering::Relaxed);
            settled.send_replace(Some(identified.map(drop)));
        });
        settling.insert(running).clone()
    }

    /// The endpoint to call first.
    pub(super) fn current(&self) -> Arc<Endpoint> {
        self.read().current().clone()
    }

    /// A random endpoint.
    pub(super) fn any(&self) -> Arc<Endpoint> {
        self.read().any(self.now_ms()).clone()
    }

    /// Switches from this endpoint to another one.
    pub(super) fn move_on(&self, from: &Arc<Endpoint>) {
        from.reconnect(self.now_ms());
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

    /// The endpoint of the node with this id, which the node at `from` has named as the leader.
    pub(super) async fn find(
        &self,
        id: NodeId,
        from: &Endpoint,
        search: Search,
        until: Instant,
    ) -> Option<Arc<Endpoint>> {
        let with_id = || self.read().with_id(id, self.now_ms()).cloned();
        if let Some(found) = with_id() {
            return Some(found);
        }
        // A node that hangs must leave time for the list.
        let time = || until.saturating_duration_since(Instant::now()) / 2;
        let look = async {
            let _finding = self.finding.lock().await;
            if with_id().is_none() {
                self.identify(Some(id), time(), |it| it.is_given && !std::ptr::eq(it, from)).await?;
            }
            if with_id().is_none() && search == Search::Members {
                if let Some(list) = self.list(from).await {
                    self.follow(&list);
                }
                self.identify(Some(id), time(), |it| !it.is_given).await?;
            }
            Ok::<_, RpcError>(())
        };
        let _found = timeout_at(until, look).await;
        with_id()
    }

    /// Asks the endpoints whose nodes are unknown for their ids, until one has the id that is wanted. Those of the
    /// wanted node are asked as well: they were lost, and may be back. Returns whether any server has answered.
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
        let endpoints: Vec<_> = {
            let known = self.read();
            // All clusters are compared until the client has one.
            let compares = wanted.is_none() && known.cluster_id().is_none();
            let is_asked = |it: &&Arc<Endpoint>| {
                among(it) && (compares || (!it.is_balancer() && (it.id().is_none() || it.id() == wanted)))
            };
            known.all().iter().filter(is_asked).cloned().collect()
        };
        for endpoint in endpoints {
            asked.spawn(async move {
                let answer = async {
                    for _ in 0..ASK_TIMES {
                        match endpoint.rsm().status().await {
                            Ok(status) => return Some(Some(Server::Node(Box::new(status)))),
                            Err(error) => match error.code() {
                                Code::Unimplemented => return Some(Some(Server::Alone)),
                                // The node reveals its identity only to some callers.
                                Code::Unauthenticated | Code::PermissionDenied => return Some(None),
                                _ => {}
                            },
                        }
                    }
                    None
                };
                let server = timeout(time, answer).await.ok().flatten()?;
                endpoint.note_answer();
                Some((endpoint, server))
            });
        }
        let (mut has_answer, mut found) = (false, Vec::new());
        while let Some(answer) = asked.join_next().await {
            let Ok(Some((endpoint, server))) = answer else { continue };
            has_answer = true;
            let Some(server) = server else { continue };
            let is_wanted = wanted.is_some() && wanted == server.id();
            found.push((endpoint, server));
            if is_wanted {
                break;
            }
        }
        self.write().identified(&found).map_err(|several| {
            self.is_settled.store(false, Ordering::Relaxed);
            RpcError::new(Code::FailedPrecondition, several.to_string()).not_executed()
        })?;
        Ok(has_answer)
    }

    /// Probes lost endpoints and asks the node at `from` for the members, if that is due. Both run in the background,
    /// while the caller calls the same node.
    pub(super) fn keep_up(self: &Arc<Self>, from: &Arc<Endpoint>, now: Instant) {
        let now_ms = millis(now.saturating_duration_since(self.created)).max(1);
        if !self.schedule.begin(now_ms) {
            return;
        }
        self.probe(None);
        if self.connect.is_none() {
            return;
        }
        let (discovery, from) = (self.clone(), from.clone());
        tokio::spawn(async move {
            // The list is fetched at once, because `from` may soon be gone. It is used last: by then the client knows
            // which of the members it can already reach at a URL of the caller.
            let (list, identified) =
                tokio::join!(discovery.list(&from), discovery.identify(None, ANSWER_TIME, Endpoint::is_confirmed));
            if let (Some(list), Ok(_)) = (list, identified) {
                discovery.follow(&list);
                discovery.probe(list.leader);
            }
        });
    }

    /// Probes the endpoints that calls avoid. Calls are no longer forwarded once `leader` has answered.
    fn probe(self: &Arc<Self>, leader: Option<NodeId>) {
        for avoided in self.read().all().iter().filter(|endpoint| endpoint.begin_probe(self.now_ms())) {
            let (discovery, avoided) = (self.clone(), avoided.clone());
            tokio::spawn(timeout(ANSWER_TIME, async move {
                avoided.probe().await;
                if leader.is_some() && avoided.id() == leader && avoided.is_reachable(discovery.now_ms()) {
                    discovery.current().stop_forwarding();
                }
            }));
        }
    }

    /// Fetches the list of members.
    async fn list(&self, from: &Endpoint) -> Option<MemberList> {
        self.connect.as_ref()?;
        match timeout(ANSWER_TIME, MembersStub::new(from.client()).list()).await {
            Ok(Ok(list)) => Some(list),
            Ok(Err(MemberErr::NoAnswer { .. })) | Err(_) => {
                self.schedule.retry(self.now_ms());
                None
            }
            // A single server has no members.
            Ok(Err(_)) => None,
        }
    }

    fn follow(&self, list: &MemberList) {
        if let Some(connect) = &self.connect {
            self.write().follow(list, connect, self.now_ms());
        }
    }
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
