//! The archiver's way to the nodes. The simulated network carries no streams, so this stands in front of each node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::stream::{self, StreamExt as _};
use traitwire::sync::Mutex;
use traitwire::{RpcClient, RpcError, RpcResult, RpcStream};
use traitwire_raft::archive::archiver::Connector;
use traitwire_raft::archive::memory::MemoryStore;
use traitwire_raft::services::backup::{
    ArchiveReach, ArchiveReport, Backup, BackupChunk, BackupPiece, BackupReply, BackupServer, BackupStub,
    EndBackupArgs, LogChunk, LogPosition, ReadBackupArgs, ReadLogArgs,
};
use traitwire_raft_core::services::raft::NodeId;

use crate::stack::site::url;
use crate::stack::wire::{Net, Served};

const LATENCY: Duration = Duration::from_millis(2);

/// What an archiver has told a node, with its files at that moment.
pub(super) struct Claim {
    pub(super) reach: ArchiveReach,
    pub(super) at: Instant,
    pub(super) files: MemoryStore,
}

#[derive(Default)]
pub(super) struct Traffic {
    /// The nodes that neither answer nor close a connection.
    pub(super) frozen: BTreeSet<NodeId>,
    /// The node whose log was last opened to be followed.
    pub(super) source: Option<NodeId>,
    pub(super) claims: Vec<Claim>,
    pub(super) last_report: ArchiveReport,
    /// Whether reports get lost on their way.
    pub(super) drops_reports: bool,
}

#[derive(Clone)]
pub(super) struct Links {
    pub(super) net: Arc<Net>,
    pub(super) node_count: u64,
    pub(super) store: MemoryStore,
    pub(super) traffic: Arc<Mutex<Traffic>>,
}

impl Connector for Links {
    fn urls(&self) -> Vec<String> {
        (1..=self.node_count).map(url).collect()
    }

    fn client(&self, url: &str) -> RpcClient {
        let id = url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("`url` has named it");
        RpcClient::in_process(BackupServer::new(Link { links: self.clone(), id }))
    }
}

#[derive(Clone)]
struct Link {
    links: Links,
    id: NodeId,
}

impl Link {
    async fn travel(&self) {
        sleep(LATENCY).await;
        while self.links.traffic.lock().frozen.contains(&self.id) {
            sleep(50 * LATENCY).await;
        }
    }

    /// Makes a call to the process that runs now, and returns that too.
    async fn call<T, F>(&self, call: impl FnOnce(BackupStub) -> F) -> RpcResult<(T, Served)>
    where
        F: Future<Output = RpcResult<T>>,
    {
        self.travel().await;
        let served = self.links.net.served(self.id).ok_or_else(|| RpcError::unavailable("no process listens"))?;
        let node = BackupStub::new(RpcClient::with_transport(served.server.clone()).build());
        let reply = self.while_alive(&served, call(node)).await??;
        Ok((reply, served))
    }

    /// Brings something back from a process, unless that ends first.
    async fn while_alive<T>(&self, served: &Served, work: impl Future<Output = T>) -> RpcResult<T> {
        let broken = || RpcError::unavailable("the connection broke");
        let is_alive = || self.links.net.served(self.id).is_some_and(|now| Arc::ptr_eq(&now.gone, &served.gone));
        if !is_alive() {
            return Err(broken());
        }
        let result = tokio::select! {
            biased;
            () = served.gone.notified() => return Err(broken()),
            result = work => result,
        };
        self.travel().await;
        Ok(result)
    }

    fn relay<T: Send + 'static>(&self, (mut items, served): (RpcStream<T>, Served)) -> RpcStream<T> {
        let link = self.clone();
        stream::generate(|sender| async move {
            while let Some(item) = link.while_alive(&served, items.next()).await? {
                sender.send(item?).await?;
            }
            Ok(())
        })
    }
}

fn not_needed<T>() -> RpcResult<T> {
    Err(RpcError::unimplemented("the archiver streams its backups"))
}

#[traitwire::async_trait]
impl Backup for Link {
    async fn begin(&self) -> RpcResult<BackupReply> {
        not_needed()
    }

    async fn read(&self, _: ReadBackupArgs) -> RpcResult<BackupPiece> {
        not_needed()
    }

    async fn end(&self, _: EndBackupArgs) -> RpcResult<()> {
        not_needed()
    }

    async fn confirm(&self) -> RpcResult<()> {
        not_needed()
    }

    async fn download(&self) -> RpcResult<RpcStream<BackupChunk>> {
        Ok(self.relay(self.call(|node| async move { node.download().await }).await?))
    }

    async fn log(&self, args: ReadLogArgs) -> RpcResult<RpcStream<LogChunk>> {
        let opened = self.call(|node| async move { node.log(args).await }).await?;
        if args.follow {
            self.links.traffic.lock().source = Some(self.id);
        }
        Ok(self.relay(opened))
    }

    async fn position(&self) -> RpcResult<LogPosition> {
        Ok(self.call(|node| async move { node.position().await }).await?.0)
    }

    async fn report_archive(&self, report: ArchiveReport) -> RpcResult<()> {
        {
            let mut traffic = self.links.traffic.lock();
            // Each node gets the same report, but for the time by its own clock.
            let mut report = report.clone();
            report.sent_ms = None;
            if let Some(reach) = report.reach
                && traffic.last_report != report
            {
                traffic.claims.push(Claim { reach, at: Instant::now(), files: self.links.store.copy() });
            }
            traffic.last_report = report;
            if traffic.drops_reports {
                return Err(RpcError::unavailable("the connection broke"));
            }
        }
        self.call(|node| async move { node.report_archive(report).await }).await.map(drop)
    }
}
