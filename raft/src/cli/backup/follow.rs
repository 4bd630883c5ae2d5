//! `backup --follow`: keeps an archive of a running cluster. `docs/internals/archive.md` has the design.
//!
//! Two loops share one thread. One saves the log, and the other takes a backup whenever the archive needs one.

mod coverage;
mod followed;
mod nodes;
mod unsaved;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use tokio::time::{sleep, timeout};
use traitwire::{RpcClient, RpcError};
use traitwire_raft_client::replicated::Consistency;

use self::followed::Followed;
use self::nodes::{Connection, Nodes, Unreachable};
use self::unsaved::UnsavedEntries;
use super::batches::Batch;
use super::save::{Saver, prune_series};
use super::sources::failed;
use crate::cli::archive::series::Keep;
use crate::cli::arguments::Endpoints;
use crate::cli::failure::Failure;
use crate::cli::signals::Signals;
use crate::cli::timeout::Deadline;
use crate::rsm::inspect::facts::{Facts, Kind};
use crate::services::backup::{Backup as _, BackupStub};
use crate::services::raft::{Index, Payload};

/// The pause before the log is asked for again, and between two looks at whether a backup is due.
const PAUSE: Duration = Duration::from_millis(250);

/// The pause after a failed backup doubles between these, since each attempt loads a node.
const BACKUP_PAUSE_MIN: Duration = Duration::from_secs(1);
const BACKUP_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// A gap is accepted only if no node has offered the missing entries for this long. One that restarts may have them.
const GAP_PATIENCE: Duration = Duration::from_secs(5);

/// How often a node hears that the archive is current.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// After a signal, the last calls get the first of these times to arrive, and at most the second to be settled.
const STOP_TIME_MIN: Duration = Duration::from_secs(1);
const STOP_TIME_MAX: Duration = Duration::from_secs(10);

struct Archiver<'a> {
    directory: &'a Path,
    keep: Keep,
    nodes: Nodes<'a>,
    /// `None` until a node has answered. No borrow lasts across an `await`.
    followed: RefCell<Option<Followed>>,
    /// How far the node has come that sends the log. `None` while none does.
    applied_by_node: Cell<Option<Index>>,
}

/// Runs until a signal arrives. Fails if the nodes refuse the first call, or if the last calls are missing.
pub(super) async fn run(directory: &Path, keep: Keep, endpoints: &Endpoints) -> Result<(), Failure> {
    endpoints.refuse_foreign()?;
    let mut signals = Signals::new().map_err(Failure::new)?;
    let nodes = Nodes::new(endpoints);
    let archiver = Archiver { directory, keep, nodes, followed: RefCell::new(None), applied_by_node: Cell::new(None) };
    tokio::select! {
        refusal = archiver.save_log() => Err(refusal),
        never = archiver.take_backups() => match never {},
        stopped = archiver.stop_after_signal(&mut signals) => stopped,
    }
}

impl Archiver<'_> {
    /// Waits for a signal, and then until the calls up to then can be restored. Fails if they cannot in time, or at a
    /// second signal, since an operator who is about to restore relies on them.
    async fn stop_after_signal(&self, signals: &mut Signals) -> Result<(), Failure> {
        signals.next().await;
        let is_complete = tokio::select! {
            saved = timeout(STOP_TIME_MAX, self.save_last_calls()) => matches!(saved, Ok(Ok(()))),
            _ = signals.next() => false,
        };
        self.save_entries()?;
        if is_complete {
            return Ok(());
        }
        Err(Failure::new("the archive may lack the last calls, or cannot restore them yet: see `backup verify`"))
    }

    async fn save_last_calls(&self) -> Result<(), Failure> {
        sleep(STOP_TIME_MIN).await;
        let mut goal = None;
        loop {
            self.save_entries()?;
            goal = goal.or(self.applied_by_node.get());
            if goal.is_some_and(|goal| self.with_followed(|followed| followed.covers(goal))) {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
    }

    async fn save_log(&self) -> Failure {
        let mut last_problem = String::new();
        let mut gap_since: Option<Instant> = None;
        loop {
            let accepts_gap = gap_since.is_some_and(|since| since.elapsed() >= GAP_PATIENCE);
            let problem = match self.connect(accepts_gap).await {
                Ok(connection) => {
                    gap_since = None;
                    let Err(failure) = self.receive(connection).await;
                    self.applied_by_node.set(None);
                    failure
                }
                // At the start, a refusal means a wrong token or URL, which the operator must correct.
                Err(Unreachable::Refused(failure)) if self.followed.borrow().is_none() => return failure,
                Err(Unreachable::Refused(failure) | Unreachable::Failed(failure)) => failure,
                Err(Unreachable::Gap { after }) => {
                    gap_since.get_or_insert_with(Instant::now);
                    Failure::new(format!("no node that answers has the entry after revision {after}"))
                }
            };
            // The cluster may be lost, so nothing waits for more entries.
            let problem = self.save_entries().err().unwrap_or(problem).to_string();
            if problem != last_problem {
                tracing::warn!("{problem}; trying again");
                last_problem = problem;
            }
            sleep(PAUSE).await;
        }
    }

    /// Opens the log of a node after the last entry that the archive has.
    async fn connect(&self, accepts_gap: bool) -> Result<Connection, Unreachable> {
        let clients = self.nodes.clients().await;
        let head = nodes::head(&clients).await?;
        let cluster_id = head.cluster_id.ok_or_else(|| Failure::new("the cluster has not formed yet"))?;
        let followed_id = self.followed.borrow().as_ref().map(|followed| followed.cluster_id);
        if followed_id != Some(cluster_id) {
            self.followed.replace(Some(Followed::resume(self.directory, cluster_id, head.applied, &self.nodes)?));
        }
        let after = self.with_followed(|followed| followed.unsaved.last());
        let connection = nodes::open_after(&clients, cluster_id, after).await?;
        if connection.after > after {
            if !accepts_gap {
                return Err(Unreachable::Gap { after });
            }
            tracing::error!("the archive has a gap: no node has the revisions {} to {}", after + 1, connection.after);
            self.with_followed(|followed| {
                followed.unsaved = UnsavedEntries::new(connection.after);
                followed.coverage.need_backup_from(connection.after);
            });
        }
        self.nodes.note_connected(&connection.url);
        tracing::info!("following cluster {cluster_id} at {} after revision {}", connection.url, connection.after);
        Ok(connection)
    }

    async fn receive(&self, connection: Connection) -> Result<Infallible, Failure> {
        let Connection { url, client, mut batches, .. } = connection;
        let mut confirmed_at = Instant::now();
        // What the node had applied at that time.
        let mut applied_then = None;
        loop {
            let batch =
                batches.next().await.and_then(|batch| batch.ok_or_else(|| RpcError::unavailable("it has stopped")));
            let batch = batch.map_err(|error| failed(&url, &error))?;
            self.add(&batch).map_err(|error| failed(&url, &error))?;
            self.applied_by_node.set(Some(batch.applied));
            if self.with_followed(|followed| followed.unsaved.is_due(Instant::now())) {
                self.save_entries()?;
            }
            let goal = *applied_then.get_or_insert(batch.applied);
            if confirmed_at.elapsed() >= CONFIRM_INTERVAL {
                if self.with_followed(|followed| followed.covers(goal)) {
                    confirm(client.clone());
                }
                confirmed_at = Instant::now();
                applied_then = Some(batch.applied);
            }
        }
    }

    fn add(&self, batch: &Batch) -> Result<(), RpcError> {
        let entries = batch.entries()?;
        self.with_followed(|Followed { coverage, unsaved, .. }| {
            if batch.after != unsaved.last() {
                return Err(RpcError::unavailable(format!("it has dropped the entries up to {}", batch.after)));
            }
            let now = Instant::now();
            for (index, entry) in &entries {
                let kind = Facts::of(entry).kind;
                unsaved.note(*index, kind, now);
                // A later release may lack the rules of the old version.
                if kind == Kind::Raise {
                    coverage.need_backup_from(*index);
                }
                if let Payload::Membership(membership) = &entry.payload {
                    self.nodes.learn(membership);
                }
            }
            unsaved.add_records(&batch.records);
            coverage.need_backup_from(batch.history_from);
            Ok(())
        })
    }

    /// Writes the entries that have no file yet. If that fails, they are asked for again, so that memory stays bounded.
    fn save_entries(&self) -> Result<(), Failure> {
        self.followed.borrow_mut().as_mut().map_or(Ok(()), Followed::save_entries)
    }

    async fn take_backups(&self) -> Infallible {
        let mut pause = BACKUP_PAUSE_MIN;
        loop {
            sleep(PAUSE).await;
            let due = self.followed.borrow_mut().as_mut().and_then(|followed| {
                followed.notice_removed_files();
                followed.coverage.due(SystemTime::now())
            });
            let Some(reason) = due else { continue };
            tracing::info!("taking a backup: {reason}");
            match self.take_backup().await {
                Ok(()) => pause = BACKUP_PAUSE_MIN,
                Err(failure) => {
                    tracing::warn!("{failure}; trying again in {pause:?}");
                    sleep(pause).await;
                    pause = (pause * 2).min(BACKUP_PAUSE_MAX);
                }
            }
        }
    }

    async fn take_backup(&self) -> Result<(), Failure> {
        let endpoints = self.nodes.endpoints();
        let saver =
            Saver { endpoints: &endpoints, consistency: Consistency::Linearizable, deadline: Deadline::default() };
        let written = saver.add_to_series(self.directory, self.keep).await?;
        tracing::info!("{}", written.text());
        let is_of_followed =
            self.with_followed(|followed| Some(followed.cluster_id) == written.header.membership.cluster_id);
        if is_of_followed {
            self.nodes.learn(&written.header.membership);
            self.with_followed(|followed| followed.note_own_backup(&written));
        }
        prune_series(self.directory, &written, self.keep).await?;
        if is_of_followed { Ok(()) } else { Err(Failure::new("the backup is of another cluster than the log")) }
    }

    fn with_followed<T>(&self, change: impl FnOnce(&mut Followed) -> T) -> T {
        change(self.followed.borrow_mut().as_mut().expect("a node has answered before"))
    }
}

/// Tells a node that the archive is current, for the alert about its lag. The stream does not wait for that.
fn confirm(client: RpcClient) {
    tokio::spawn(async move { BackupStub::new(client).confirm_log().await });
}
