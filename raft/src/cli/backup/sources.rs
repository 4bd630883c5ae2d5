//! Chooses the node that a backup comes from, and the next one if that fails.

use std::time::Duration;

use tokio::time::sleep;
use traitwire::{Code, RpcClient, RpcError};
use traitwire_raft_client::replicated::Consistency;

use super::download::Download;
use crate::cli::arguments::Endpoints;
use crate::cli::failure::Failure;
use crate::cli::node_order::Wanted;
use crate::cli::output::note;
use crate::cli::round::{Node, Round, Tried};
use crate::cli::timeout::Deadline;
use crate::services::backup::BackupReply;
use crate::services::rsm::Agreement;

/// The pause before another attempt, in which a load balancer can notice a dead node.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The nodes that have not been tried yet, best first.
pub(in crate::cli) struct Sources {
    untried: Round,
    /// Nodes that do not answer come last, so the first failure says most.
    first_failure: Option<Failure>,
    deadline: Deadline,
}

/// A backup that a node has begun to send.
pub(in crate::cli) struct Begun {
    pub(in crate::cli) url: String,
    pub(super) client: RpcClient,
    pub(in crate::cli) head: BackupReply,
    pub(in crate::cli) download: Download,
}

impl Sources {
    /// Each node is tried once. A single URL, which may be a load balancer, is tried several times.
    pub(in crate::cli) async fn find(
        endpoints: &Endpoints,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<Self, Failure> {
        let is_stale = consistency == Consistency::Stale;
        let wanted = if is_stale { Wanted::Furthest } else { Wanted::Follower };
        let found = deadline.limit(endpoints.find(wanted)).await?;
        let mut nodes = Vec::new();
        for (url, client) in found.clients(None) {
            nodes.push((url, if is_stale { client.with(consistency.into()) } else { client }));
        }
        Ok(Self { untried: Round::new(nodes), first_failure: None, deadline })
    }

    /// Begins a backup at the next node that can. If none is left, returns the first failure.
    pub(in crate::cli) async fn begin_at_next(&mut self) -> Result<Begun, Failure> {
        let mut is_first = self.first_failure.is_none();
        let deadline = self.deadline;
        let attempt = async |Node { url, client }: Node| {
            if !std::mem::take(&mut is_first) {
                sleep(RETRY_PAUSE).await;
            }
            match Download::begin(client.clone(), deadline).await {
                Ok((head, download)) => Tried::Final(Begun { url, client, head, download }),
                Err(error) => Tried::Failed(failed(&url, &error)),
            }
        };
        match deadline.limit(async { Ok(self.untried.until_final(attempt).await) }).await? {
            Ok(begun) => {
                warn_if_inconsistent(&begun.head);
                Ok(begun)
            }
            Err(failures) => {
                let first = self.first_failure.take().or(failures.into_iter().next());
                Err(first.unwrap_or_else(|| Failure::usage("--endpoints names no node")))
            }
        }
    }

    pub(super) fn note_failure(&mut self, url: &str, error: &RpcError) {
        self.first_failure.get_or_insert_with(|| failed(url, error));
    }
}

/// The failure of a backup from the node at `url`, with a hint if its cause is known.
pub(in crate::cli) fn failed(url: &str, error: &RpcError) -> Failure {
    let hint = if error.code() == Code::Unimplemented { ": the server keeps its state in memory" } else { "" };
    Failure::new(format!("{url}: {error}{hint}")).with("code", error.code().as_str())
}

/// Warns if the node's latest consistency check casts doubt on the state that it sends.
fn warn_if_inconsistent(begun: &BackupReply) {
    match begun.state_check.map(|check| (check.agreement, check.index)) {
        Some((Agreement::Disputed, index)) => note(format_args!(
            "warning: this backup may have wrong data. No check has confirmed the state of node {} at index {index}, \
             because the nodes differ without a majority, or because its binary is on trial",
            begun.header.node
        )),
        Some((Agreement::Differs, index)) => note(format_args!(
            "warning: this backup has wrong data. The state of node {} at index {index} differs from the right one: \
             back up another node if you can",
            begun.header.node
        )),
        Some((Agreement::Agreed, _)) | None => {}
    }
}
