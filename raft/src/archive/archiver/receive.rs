//! Saves the log. Each stream begins where the files end, even if another archiver wrote them.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::{RpcError, RpcResult};

use super::followed::{Followed, Run};
use super::shared::Archiver;
use super::trouble::Trouble;
use super::unsaved::UnsavedEntries;
use crate::archive::batches::{Batch, Batches};
use crate::archive::chain::{Chain, Link, Opened, Tail};
use crate::archive::history::History;
use crate::rsm::inspect::facts::Facts;
use crate::services::backup::ReadLogArgs;
use crate::services::raft::{ClusterId, Index, Payload};

/// The pause before the log is asked for again.
const PAUSE: Duration = Duration::from_millis(250);

/// A gap is accepted only if no node has offered the missing entries for this long. One that restarts may have them.
const GAP_PATIENCE: Duration = Duration::from_secs(5);

/// The log of a node, and the history that it continues.
struct Connection {
    url: String,
    cluster_id: ClusterId,
    history: History,
    chain: Box<Chain>,
    /// The end of the history before, if this is a new one only because the log could not be compared with that.
    incomparable_after: Option<Index>,
}

impl Connection {
    /// The revision after which moments are lost by following this node. Another node may do better.
    fn gap_after(&self) -> Option<Index> {
        if let Link::Gap { after } = self.chain.link { Some(after) } else { self.incomparable_after }
    }
}

impl Archiver<'_> {
    /// Returns only if the nodes refuse the first call. That means a wrong token or URL, which the operator must
    /// correct.
    pub(super) async fn save_log(&self) -> Trouble {
        self.nodes.first_answers().await;
        let mut gap_since: Option<Instant> = None;
        loop {
            let trouble = match self.connect().await {
                Err(trouble) if trouble.is_refusal() && self.followed.borrow().is_none() => return trouble,
                Err(trouble) => trouble,
                Ok(connection) => match connection.gap_after() {
                    Some(after) if gap_since.get_or_insert_with(Instant::now).elapsed() < GAP_PATIENCE => {
                        Trouble::Gap(after)
                    }
                    Some(_) | None => {
                        gap_since = None;
                        self.follow(connection).await
                    }
                },
            };
            let problem = trouble.to_string();
            if self.log_problem.replace(Some(problem.clone())).as_ref() != Some(&problem) {
                tracing::warn!("{problem}; trying again");
            }
            sleep(PAUSE).await;
        }
    }

    /// Opens the log of the best node that has the next entry, or else of the one that lacks the fewest.
    async fn connect(&self) -> Result<Connection, Trouble> {
        let mut first_trouble = None;
        let mut with_gap: Option<Connection> = None;
        let mut urls = self.nodes.candidates();
        while !urls.is_empty() {
            let url = urls.remove(0);
            match self.open(&url).await {
                Ok(connection) if connection.gap_after().is_some() => {
                    with_gap = with_gap.into_iter().chain([connection]).min_by_key(|connection| connection.chain.after);
                }
                Ok(connection) => return Ok(connection),
                Err(trouble) => drop(first_trouble.get_or_insert(trouble)),
            }
            // A node that hangs has taken seconds, in which a cluster may have found a leader.
            let now = Instant::now();
            urls.sort_by_key(|url| self.nodes.sources.borrow().rank(url, now));
        }
        with_gap.ok_or(first_trouble.unwrap_or(Trouble::NoNode))
    }

    async fn open(&self, url: &str) -> Result<Connection, Trouble> {
        let at_node = Trouble::at(url);
        let client = self.nodes.client(url);
        let (_, head) =
            Batches::open(&client, ReadLogArgs { after: Index::MAX, follow: false }).await.map_err(&at_node)?;
        let cluster_id = self.check_cluster(url, &head).map_err(&at_node)?;
        let mut history = self.with_files(move |archive| archive.latest_history(Some(cluster_id))).await?;
        history.high_water = history.high_water.max(self.last_written(history.id));
        let read_end = self.with_files(move |_| Ok((history.tail(), history)));
        let (mut tail, mut history) = read_end.await?;
        let mut incomparable_after = None;
        // An empty history cannot fork, so this ends in its second round.
        loop {
            match tail.open(&client, cluster_id, head.applied).await.map_err(&at_node)? {
                Opened::Chain(chain) => {
                    return Ok(Connection { url: url.to_owned(), cluster_id, history, chain, incomparable_after });
                }
                Opened::Fork => self.last_history.set(Some(history.id)),
                Opened::Incomparable => incomparable_after = Some(history.end()),
            }
            history = history.next_fork();
            tail = Tail::default();
        }
    }

    /// The cluster of a node, unless the archiver must stay with another one.
    fn check_cluster(&self, url: &str, head: &Batch) -> RpcResult<ClusterId> {
        let cluster_id = head.cluster_id.ok_or_else(|| RpcError::unavailable("the cluster has not formed yet"))?;
        let Some(own) = self.with_followed(|followed| followed.cluster_id) else { return Ok(cluster_id) };
        if own == cluster_id || self.nodes.may_replace(own, url) {
            return Ok(cluster_id);
        }
        Err(RpcError::unavailable("the node is of another cluster"))
    }

    /// Saves the entries of a node until something fails.
    async fn follow(&self, mut connection: Connection) -> Trouble {
        self.begin_stream(&connection);
        let Err(trouble) = self.receive(&mut connection).await;
        self.with_followed(|followed| followed.heard_at = None);
        self.nodes.source.take();
        if matches!(trouble, Trouble::Node { .. }) {
            self.nodes.sources.borrow_mut().note_failure(&connection.url, Instant::now());
        }
        // The cluster may be lost, so nothing waits for more entries.
        self.save_entries().err().unwrap_or(trouble)
    }

    fn begin_stream(&self, Connection { url, cluster_id, history, chain, incomparable_after }: &Connection) {
        let id = history.id;
        let last_history = self.last_history.replace(Some(id));
        let directory = history.directory();
        let directory = directory.display();
        if let Some(after) = incomparable_after {
            tracing::error!(
                "the archive has a gap: no node has entries that could be compared with its revision {after}, so it \
                 goes on in {directory}"
            );
            self.last_gap.set(Some(Instant::now()));
        } else if last_history.is_some_and(|last| last.cluster_id == id.cluster_id && last.fork < id.fork) {
            tracing::error!(
                "the cluster has gone back, and lacks calls that the archive has: it goes on in {directory}"
            );
            self.last_fork.set(Some(Instant::now()));
            self.nodes.sources.borrow_mut().forget_read_indexes();
        }
        if let Some(last) = last_history.filter(|last| last.cluster_id != id.cluster_id) {
            tracing::warn!("another cluster has taken the place of {last}, whose later calls the archive will lack");
        }
        if let Link::Gap { after } = chain.link {
            tracing::error!("the archive has a gap: no node has the revisions {} to {}", after + 1, chain.after);
            self.last_gap.set(Some(Instant::now()));
        }
        if let Some(backup) = history.backups.last() {
            self.nodes.learn(&backup.header.membership);
        }
        let before = self.followed.take();
        let (number, base_min) = match (before.filter(|before| before.run.history == id), chain.link) {
            (Some(before), Link::Compared) => (before.run.number, before.base_min),
            (None, Link::Compared) => (fastrand::u64(..), 0),
            (_, Link::Uncompared | Link::Gap { .. }) => (fastrand::u64(..), chain.applied),
        };
        self.followed.replace(Some(Followed {
            run: Run { history: id, number },
            cluster_id: *cluster_id,
            log: history.log(),
            unsaved: UnsavedEntries::new(chain.after, chain.seam.clone()),
            base_min,
            heard_at: Some(Instant::now()),
        }));
        self.nodes.source.replace(Some(url.clone()));
        if last_history != Some(id) {
            self.tidy_now.notify_one();
        }
        self.backup_may_be_due.notify_one();
        tracing::info!("following cluster {cluster_id} at {url} after revision {}", chain.after);
    }

    async fn receive(&self, Connection { url, cluster_id, chain, .. }: &mut Connection) -> Result<Infallible, Trouble> {
        let at_node = Trouble::at(url);
        loop {
            let batch = chain.next().await.map_err(&at_node)?;
            let now = Instant::now();
            let is_due = self.with_followed(|followed| self.add(followed, &batch, now)).unwrap_or(Ok(false));
            if is_due.map_err(&at_node)? {
                self.save_entries()?;
                self.log_problem.take();
            }
            if let Some(reason) = self.nodes.sources.borrow().reason_to_leave(url, *cluster_id, batch.applied, now) {
                return Err(at_node(RpcError::unavailable(reason)));
            }
        }
    }

    /// Returns whether a file is due.
    fn add(&self, followed: &mut Followed, batch: &Batch, now: Instant) -> RpcResult<bool> {
        let Followed { unsaved, base_min, heard_at, .. } = followed;
        if batch.after != unsaved.last() {
            return Err(RpcError::unavailable(format!("its entries do not follow revision {}", unsaved.last())));
        }
        for (index, entry) in &batch.entries()? {
            let facts = Facts::of(entry);
            unsaved.note(*index, entry, &facts, now);
            if facts.kind.changes_release() {
                self.backup_may_be_due.notify_one();
            }
            if let Payload::Membership(membership) = &entry.payload {
                self.nodes.learn(membership);
            }
        }
        unsaved.add_records(&batch.records);
        *heard_at = Some(now);
        if batch.history_from > *base_min {
            *base_min = batch.history_from;
            self.backup_may_be_due.notify_one();
        }
        Ok(unsaved.is_due(now))
    }
}
