//! Keeps asking the nodes where they are. The archiver learns the members, so that it outlives the nodes that it was
//! started with.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use traitwire::RpcClient;

use super::sources::Sources;
use crate::archive::chain::position;
use crate::client::routing::on_new_connections;
use crate::services::raft::{ClusterId, Membership};

/// How often each node is asked. That is also how long the first choice waits for one that hangs.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the only URL is tried, which may be a load balancer.
const SINGLE_URL_ATTEMPTS: usize = 4;

/// How an archiver reaches the nodes.
pub trait Connector {
    /// The URLs that the operator has given.
    fn urls(&self) -> Vec<String>;

    /// A client with the credentials as they are now.
    fn client(&self, url: &str) -> RpcClient;
}

pub(super) struct Nodes<'a> {
    connector: &'a dyn Connector,
    given: Vec<String>,
    /// The URLs of the other members, and their cluster.
    learned: RefCell<Option<(Vec<String>, ClusterId)>>,
    pub(super) sources: RefCell<Sources>,
    /// The URL of the node that sends the log.
    pub(super) source: RefCell<Option<String>>,
    /// How many requests have ended.
    answer_count: Cell<usize>,
    pub(super) ask_now: Notify,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(connector: &'a dyn Connector) -> Self {
        Self {
            connector,
            given: connector.urls(),
            learned: RefCell::new(None),
            sources: RefCell::default(),
            source: RefCell::new(None),
            answer_count: Cell::new(0),
            ask_now: Notify::new(),
        }
    }

    pub(super) fn learn(&self, membership: &Membership) {
        let Some(cluster_id) = membership.cluster_id else { return };
        // A token that was given for TLS must not travel without it.
        let needs_tls = self.given.iter().all(|url| url.starts_with("https:"));
        let is_usable = |url: &String| url.starts_with(if needs_tls { "https:" } else { "http" });
        let urls = membership.members.iter().map(|member| member.url.clone());
        let others = urls.filter(|url| is_usable(url) && !self.given.contains(url));
        self.learned.replace(Some((others.collect(), cluster_id)));
    }

    /// Whether the operator has given this URL.
    fn is_given(&self, url: &str) -> bool {
        self.given.iter().any(|given| given == url)
    }

    /// Whether the cluster at a URL may take the place of the followed one.
    pub(super) fn may_replace(&self, followed: ClusterId, url: &str) -> bool {
        self.is_given(url) && self.sources.borrow().may_replace(followed, url, &self.known(), Instant::now())
    }

    fn members(&self) -> Vec<String> {
        self.learned.borrow().as_ref().map(|(urls, _)| urls.clone()).unwrap_or_default()
    }

    /// The given URLs, and then the learned ones.
    fn known(&self) -> Vec<String> {
        [self.given.clone(), self.members()].concat()
    }

    pub(super) fn client(&self, url: &str) -> RpcClient {
        let client = self.connector.client(url);
        // A load balancer can pick another node for each connection.
        if self.given == [url] { client.with(on_new_connections()) } else { client }
    }

    /// The URLs to try, best first. A single one comes several times.
    pub(super) fn candidates(&self) -> Vec<String> {
        let attempts = if self.given.len() == 1 { SINGLE_URL_ATTEMPTS } else { 1 };
        let given = self.given.iter().flat_map(|url| vec![url.clone(); attempts]);
        let mut urls: Vec<_> = given.chain(self.members()).collect();
        let now = Instant::now();
        urls.sort_by_key(|url| self.sources.borrow().rank(url, now));
        urls
    }

    /// The nodes of a cluster that have just answered.
    pub(super) fn answering(&self, cluster_id: Option<ClusterId>) -> Vec<String> {
        let now = Instant::now();
        let is_of_cluster = |url: &String| {
            let own = self.sources.borrow().cluster_at(url, now);
            own.is_some() && (cluster_id.is_none() || own == cluster_id)
        };
        self.known().into_iter().filter(is_of_cluster).collect()
    }

    /// Behind a load balancer the members may be out of reach, so they are asked only while they are needed.
    fn urls_to_ask(&self) -> Vec<String> {
        let now = Instant::now();
        let cluster_id = self.learned.borrow().as_ref().map(|(_, cluster_id)| *cluster_id);
        let sources = self.sources.borrow();
        let is_fit = |url: &String| sources.rank(url, now).is_fit() && sources.cluster_at(url, now) == cluster_id;
        let has_fit_node = self.given.iter().any(is_fit);
        let reads_member = self.source.borrow().as_ref().is_some_and(|url| !self.is_given(url));
        if has_fit_node && !reads_member { self.given.clone() } else { self.known() }
    }

    /// Waits until the nodes could have answered for the first time.
    pub(super) async fn first_answers(&self) {
        let end = Instant::now() + ASK_INTERVAL;
        while self.answer_count.get() < self.given.len() && Instant::now() < end {
            sleep(ASK_INTERVAL / 100).await;
        }
    }

    /// Each node is asked by itself, so that one which hangs delays no news of the others.
    pub(super) async fn watch(&self) -> Infallible {
        let mut ticks = interval(ASK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut asked = BTreeSet::new();
        let mut requests = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(url) = requests.next() => {
                    asked.remove(&url);
                    continue;
                }
                _ = ticks.tick() => {}
                () = self.ask_now.notified() => {}
            }
            let urls = self.urls_to_ask().into_iter().filter(|url| asked.insert(url.clone()));
            requests.extend(urls.map(|url| self.ask(url)));
        }
    }

    async fn ask(&self, url: String) -> String {
        let asked_at = Instant::now();
        let answer = position(&self.client(&url)).await.ok();
        self.sources.borrow_mut().note_answer(&url, answer, asked_at, Instant::now());
        self.answer_count.set(self.answer_count.get() + 1);
        url
    }
}
