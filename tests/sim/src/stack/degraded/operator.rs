//! What an operator does: changes of the members, backups, and a new cluster from old data.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::{RpcClient, RpcResult};
use traitwire_kv::kv_raft::server::KvMachine;
use traitwire_kv::services::kv::{KeyRange, Operation, Range, Txn};
use traitwire_raft::backup::{NewNode, Reader, Writer, recover, restore};
use traitwire_raft::services::backup::{Backup as _, BackupStub, ReadBackupArgs};
use traitwire_raft::services::member::{AddMemberArgs, MemberErr, MemberIdArgs, Members as _, MembersStub};
use traitwire_raft_core::services::raft::NodeId;

use crate::stack::host::CLUSTER;
use crate::stack::run::{cluster_client, last_client};
use crate::stack::site::{Site, folder, url};
use crate::stack::wire::{End, Net};
use crate::stack::world::World;
use crate::violation::{Rule, Violation, ensure};

const PAUSE: Duration = Duration::from_millis(100);

/// How long it may take without faults until all members vote. A search for a leader takes up to 10 s.
const RECOVERY_MAX: Duration = Duration::from_secs(40);

/// Asks one node after the other until one has done it.
async fn insist<T>(net: &Arc<Net>, from: End, ask: impl AsyncFn(RpcClient) -> Option<T>) -> T {
    let clients: Vec<_> = net.clients(from).collect();
    loop {
        for client in &clients {
            if let Some(done) = ask(client.clone()).await {
                return done;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Removes a node from its cluster, and leaves it running.
pub(super) async fn remove(net: Arc<Net>, from: End, id: NodeId) {
    let ask = async move |client| match MembersStub::new(client).remove(MemberIdArgs { id }).await {
        Ok(_) | Err(MemberErr::NoMember { .. }) => Some(()),
        Err(_) => None,
    };
    insist(&net, from, ask).await;
}

/// Takes a backup after some time, and returns its file.
pub(super) async fn back_up(net: Arc<Net>, from: End, after: Duration) -> Vec<u8> {
    sleep(after).await;
    insist(&net, from, async |client| read_backup(BackupStub::new(client)).await.ok()).await
}

async fn read_backup(stub: BackupStub) -> RpcResult<Vec<u8>> {
    const IN_MEMORY: &str = "the file is in memory";
    let begun = stub.begin().await?;
    let mut file = Writer::new(Vec::new(), &begun.header).expect(IN_MEMORY);
    let mut offset = 0;
    loop {
        let piece = stub.read(ReadBackupArgs { backup: begun.backup, offset }).await?;
        offset += piece.data.0.len() as u64;
        file.write(&piece.data.0).expect(IN_MEMORY);
        if piece.last {
            return Ok(file.finish().expect(IN_MEMORY).0);
        }
    }
}

/// Waits until all members run, and vote with the folders that they have now.
pub(in crate::stack) async fn wait_for_voters(world: &mut World) -> Result<(), Violation> {
    let end = Instant::now() + RECOVERY_MAX;
    loop {
        let members = world.members();
        let votes = |id: &NodeId| {
            let Some(raft) = world.node(*id).map(|node| node.raft()) else { return false };
            let status = raft.status();
            let voters = raft.membership().borrow().membership.voters.clone();
            status.is_voter && status.leader.is_some() && voters.iter().eq(&members)
        };
        let Some(missing) = members.iter().find(|id| !votes(id)) else { return Ok(()) };
        ensure(Instant::now() < end, Rule::Liveness, || {
            let state = world.node(*missing).map(|node| (node.raft().status(), node.raft().problems().all()));
            format!("node {missing} does not vote with the others after {RECOVERY_MAX:?}: {state:?}")
        })?;
        world.pass(PAUSE.as_micros() as u64).await?;
    }
}

/// Loses all nodes, and makes a new cluster from a backup, or else from the folder of the leader. Its store is empty in
/// the end.
pub(super) async fn begin_again(world: &mut World, site: &Site, backup: Option<Vec<u8>>) -> Result<(), Violation> {
    let first = world.leader_besides(&[]).await?;
    world.log.line(|| format!("-- n{first} is {}", if backup.is_some() { "restored" } else { "recovered" }));
    world.lose_all_but(backup.is_none().then_some(first)).await;
    site.mount(world.host(first));
    let cluster_id = if let Some(file) = backup {
        let node = NewNode { id: first, cluster: CLUSTER.to_owned() };
        let mut file = Reader::open(file.as_slice()).map_err(refused)?;
        restore::<KvMachine>(&folder(first), &mut file, &node).map_err(refused)?.cluster_id
    } else {
        recover(&folder(first), KvMachine::default()).map_err(refused)?.cluster_id
    };
    site.join(cluster_id);
    world.calm_down().await?;
    for url in (1..=world.plan.nodes).filter(|id| *id != first).map(url) {
        let add = async |client| MembersStub::new(client).add(AddMemberArgs { url: url.clone(), learner: false }).await;
        insist(&world.net, last_client(world), async |client| add(client).await.ok()).await;
    }
    wait_for_voters(world).await?;
    let kv = cluster_client(world, last_client(world));
    let keys = kv.stub().range(Range::new(KeyRange::with_prefix(""))).await.map_err(refused)?.entries;
    let then = keys.into_iter().map(|entry| Operation::Delete { key: entry.key }).collect();
    kv.stub().txn(Txn { then, ..Txn::default() }).await.map(drop).map_err(refused)
}

fn refused(error: impl Display) -> Violation {
    Violation::new(Rule::Storage, format!("no new cluster comes from the old data: {error}"))
}
