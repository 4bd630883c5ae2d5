//! A stream is current or ends: one client writes a key again and again, and a watcher at each node must keep up.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use traitwire::stream::StreamExt;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_raft::server::NodeState;
use traitwire_kv::services::kv::{KeyRange, Operation, Txn};
use traitwire_kv::services::watch::KvWatch as _;
use traitwire_kv::watch::Watching;
use traitwire_raft_core::services::raft::NodeId;

use crate::stack::host::Fenced;
use crate::stack::log::RunLog;
use crate::violation::{Rule, Violation};

const KEY: &str = "beat";
const INTERVAL: Duration = Duration::from_millis(500);

/// How old a change may be that an open stream has not reported. A node admits a lag of 5 s.
const LAG_MAX: Duration = Duration::from_secs(7);

pub(super) struct Beats {
    log: Arc<RunLog>,
    /// When each write was acknowledged, and its revision.
    written: Mutex<Vec<(Instant, u64)>>,
}

impl Beats {
    pub(super) fn new(log: Arc<RunLog>) -> Arc<Self> {
        Arc::new(Self { log, written: Mutex::default() })
    }

    fn written(&self) -> MutexGuard<'_, Vec<(Instant, u64)>> {
        self.written.lock().expect("nobody panics while it is held")
    }

    /// Writes until the result is dropped.
    pub(super) fn begin(self: &Arc<Self>, kv: ClusterKvClient) -> JoinSet<()> {
        let beats = self.clone();
        JoinSet::from_iter([async move {
            loop {
                let then = vec![Operation::Put { key: KEY.to_owned(), value: String::new(), lease: None }];
                if let Ok(reply) = kv.stub().txn(Txn { then, ..Txn::default() }).await {
                    beats.written().push((Instant::now(), reply.revision));
                }
                sleep(INTERVAL).await;
            }
        }])
    }

    /// Watches a node for as long as it lives. No network is in between, so only the node can end a stream.
    pub(super) async fn follow(self: Arc<Self>, node: NodeState, id: NodeId, life: Fenced) {
        let watching = Watching::new(Arc::new(node));
        while life.is_alive() {
            if let Ok(mut reports) = watching.watch(vec![KeyRange::only(KEY)], None, false, false).await {
                let mut known = 0;
                while life.is_alive() {
                    match timeout(INTERVAL, reports.next()).await {
                        Ok(Some(Ok(report))) => known = report.revision.unwrap_or(known),
                        Ok(Some(Err(_)) | None) => break,
                        Err(_silent) => self.check(id, known),
                    }
                }
            }
            sleep(INTERVAL).await;
        }
    }

    fn check(&self, id: NodeId, known: u64) {
        let missed = self.written().iter().copied().find(|(_, revision)| *revision > known);
        if let Some((_, revision)) = missed.filter(|(at, _)| at.elapsed() > LAG_MAX) {
            let what = format!("node {id} keeps a stream open that has lacked revision {revision} for {LAG_MAX:?}");
            self.log.broken(Violation::new(Rule::Watches, what));
        }
    }
}
