//! In which order a command tries the nodes of `--endpoints`. One that hangs costs it [`STATUS_TIME`], and no more.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::timeout;
use traitwire::{Code, RpcClient, RpcResult};

use crate::services::raft::Index;
use crate::services::rsm::{Agreement, NodeRole, Rsm as _, RsmStub, StatusReply};

/// How long a node may take to report its status. A slower one is still tried, after the others.
const STATUS_TIME: Duration = Duration::from_secs(1);

/// Which node a command would like.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Wanted {
    /// The first one in the list that answers.
    Any,
    /// A follower, to spare the leader.
    Follower,
    /// The one that has applied most.
    Furthest,
}

/// How well a node suits, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Applied(Reverse<Index>),
    Follower,
    Learner,
    LeaderOrCandidate,
    KnowsNoLeader,
    /// A quorum has other data.
    Differs,
    /// It has answered, if only with a refusal.
    Answers,
    NotAwaited,
    NoAnswer,
}

/// Asks all nodes for their status at once, and returns their URLs. Equal ones keep their order.
pub(super) async fn best_first(nodes: Vec<(String, RpcClient)>, wanted: Wanted) -> Vec<String> {
    let mut asked = Vec::new();
    for (url, client) in nodes {
        let status = tokio::spawn(async move { timeout(STATUS_TIME, RsmStub::new(client).status()).await });
        asked.push((url, status));
    }
    let mut ranked = Vec::new();
    let mut is_decided = false;
    for (url, status) in asked {
        if is_decided {
            status.abort();
            ranked.push((Rank::NotAwaited, url));
            continue;
        }
        let rank = match status.await {
            Ok(Ok(answer)) => rank(&answer, wanted),
            Ok(Err(_)) | Err(_) => Rank::NoAnswer,
        };
        is_decided = wanted == Wanted::Any && rank != Rank::NoAnswer;
        ranked.push((rank, url));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, url)| url).collect()
}

fn rank(answer: &RpcResult<StatusReply>, wanted: Wanted) -> Rank {
    let status = match answer {
        Ok(status) => status,
        Err(error) if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) => return Rank::NoAnswer,
        Err(_) => return Rank::Answers,
    };
    let differs = status.state_check.is_some_and(|check| check.agreement == Agreement::Differs);
    match (wanted, status.role) {
        (Wanted::Any, _) => Rank::Answers,
        _ if differs => Rank::Differs,
        (Wanted::Furthest, _) => Rank::Applied(Reverse(status.applied_index)),
        (Wanted::Follower, _) if status.leader.is_none() => Rank::KnowsNoLeader,
        (Wanted::Follower, NodeRole::Follower) => Rank::Follower,
        (Wanted::Follower, NodeRole::Learner) => Rank::Learner,
        (Wanted::Follower, NodeRole::Leader | NodeRole::Candidate) => Rank::LeaderOrCandidate,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use traitwire::RpcError;

    use super::*;

    fn status(role: &str, leader: Option<u64>, applied: u64, agreement: &str) -> RpcResult<StatusReply> {
        let status = json!({
            "id": 1, "role": role, "term": 1, "leader": leader, "commit_index": applied, "applied_index": applied,
            "last_log_index": applied, "snapshot_index": 0, "state_check": { "index": 1, "agreement": agreement },
        });
        Ok(serde_json::from_value(status).unwrap())
    }

    #[test]
    fn each_wish_orders_the_nodes_its_own_way() {
        let answers = [
            Err(RpcError::unavailable("refused")),
            Err(RpcError::unimplemented("no node")),
            status("follower", Some(2), 9, "differs"),
            status("follower", None, 8, "agreed"),
            status("leader", Some(1), 7, "agreed"),
            status("follower", Some(2), 6, "agreed"),
        ];
        for (wanted, expected) in [
            (Wanted::Any, [1, 2, 3, 4, 5, 0]),
            (Wanted::Follower, [5, 4, 3, 2, 1, 0]),
            (Wanted::Furthest, [3, 4, 5, 2, 1, 0]),
        ] {
            let mut order = [0, 1, 2, 3, 4, 5];
            order.sort_by_key(|place| rank(&answers[*place], wanted));
            assert_eq!(order, expected, "{wanted:?}");
        }
    }
}
