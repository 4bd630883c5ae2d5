//! Faults after which a node is degraded, and what makes it well again.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use traitwire_raft::services::member::{AddMemberArgs, MemberErr, MemberIdArgs, MemberRole, Members as _, MembersStub};
use traitwire_raft_core::storage::RealDisk;
use traitwire_raft_core::storage::wal::{Line, inspect};

use crate::common::kv_cluster::Cluster;
use crate::common::machines::{PATIENCE, SMALL_DISK_BYTES};
use crate::common::process::{new_command, traitwire};
use crate::common::wait::{promised, soon, until};

/// Kills a node, flips a bit in one of its files, and waits until it votes again.
pub(crate) async fn flip_a_bit(cluster: &mut Cluster, id: u64, random: &mut Rng) {
    cluster.kill(id).await;
    let folder = cluster.data(id);
    let (name, offset) = place(&folder, random);
    let file = std::fs::File::options().read(true).write(true).open(folder.join(name)).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << random.u8(..8))], offset).unwrap();
    cluster.restart(id).await;
    all_vote(cluster).await;
}

/// A byte of a file that a node reads, but not of the last frame of the log: that would look like a torn write.
fn place(folder: &Path, random: &mut Rng) -> (String, u64) {
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let files = files.map(|file| (file.file_name().into_string().unwrap(), 0..file.metadata().unwrap().len()));
    let mut places: Vec<_> = files.filter(|(name, _)| name.contains(".json") || name.contains(".snap")).collect();
    let mut lines: Vec<Line> = Vec::new();
    inspect(&RealDisk::view(folder), &mut |line, _| lines.push(line)).unwrap();
    let last_frame = lines.last().map(|line| line.frame);
    lines.retain(|line| Some(line.frame) < last_frame);
    let in_log = |line: &Line| (format!("wal-{:016}.log", line.segment), line.offset..line.offset + line.bytes);
    places.extend([random.choice(&lines), lines.last()].into_iter().flatten().map(in_log));
    places.retain(|(_, bytes)| !bytes.is_empty());
    places.sort_by(|one, other| one.0.cmp(&other.0));
    let (name, bytes) = random.choice(places).expect("a node has an identity");
    (name, random.u64(bytes))
}

/// Lets another program take all free space of these nodes for a time, and restarts one of them meanwhile.
pub(crate) async fn fill_disks(cluster: &mut Cluster, ids: &[u64], time: Duration) {
    let files: Vec<_> = ids.iter().map(|id| cluster.data(*id).join("other")).collect();
    for file in &files {
        std::fs::write(file, vec![0; SMALL_DISK_BYTES]).expect_err("the disk is small");
    }
    tokio::time::sleep(time / 2).await;
    cluster.restart(ids[0]).await;
    tokio::time::sleep(time / 2).await;
    files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
}

/// Removes a node and leaves it running for a time. Then adds its machine again.
pub(crate) async fn remove(cluster: &mut Cluster, id: u64, time: Duration) {
    until(PATIENCE, format!("the removal of node {id}"), async || {
        let leader = MembersStub::new(cluster.line(cluster.leader().await));
        matches!(leader.remove(MemberIdArgs { id }).await, Ok(_) | Err(MemberErr::NoMember { .. })).then_some(())
    })
    .await;
    tokio::time::sleep(time).await;
    let leader = cluster.leader_among(&cluster.others(id)).await;
    add_empty(cluster, &[id], leader).await;
}

/// Loses all nodes but one, and recovers the cluster from its folder.
pub(crate) async fn recover(cluster: &mut Cluster) {
    let mut logs = Vec::new();
    for id in cluster.ids() {
        cluster.kill(id).await;
    }
    for id in cluster.ids() {
        let mut last = (None, None);
        let mut note = |line: Line| last = if line.kind == "command" { (line.term, line.index) } else { last };
        inspect(&RealDisk::view(&cluster.data(id)), &mut |line, _| note(line)).unwrap();
        logs.push((last, id));
    }
    // The newest log has all that was acknowledged.
    let (_, kept) = logs.into_iter().max().expect("there are nodes");
    let mut recover = new_command(traitwire());
    recover.args(["debug", "recover", "--force-new-cluster"]).arg(cluster.data(kept));
    let output = soon(recover.output()).await.unwrap();
    promised!(output.status.success(), "the recovery has failed: {}", String::from_utf8_lossy(&output.stderr));
    cluster.restart(kept).await;
    add_empty(cluster, &cluster.others(kept), kept).await;
}

/// Adds machines with empty folders. Then all nodes start again with the networks between them.
async fn add_empty(cluster: &mut Cluster, ids: &[u64], leader: u64) {
    // The members record URLs where nothing listens, so a node with `--join` would be refused.
    let peers = cluster.machines.peers(cluster.machines.ids());
    for id in ids {
        cluster.kill(*id).await;
        cluster.machines.remove_files(*id, "");
        cluster.machines.start(*id, &["--id", &id.to_string(), "--peers", &peers]).await;
        let url = cluster.machines.url(*id);
        until(PATIENCE, format!("the addition of node {id}"), async || {
            let leader = MembersStub::new(cluster.line(leader));
            leader
                .add(AddMemberArgs { url: url.clone(), learner: false })
                .await
                .inspect_err(|error| eprintln!("{error}"))
                .ok()
        })
        .await;
    }
    // The clients go on writing, so the nodes are never all at the same index.
    let added = until(PATIENCE, "a status", async || cluster.status(leader).await).await.commit_index;
    for id in ids {
        cluster.caught_up(*id, added).await;
    }
    cluster.start_all_again().await;
    all_vote(cluster).await;
}

/// Waits until every node knows that it votes with the folder that it has now.
async fn all_vote(cluster: &Cluster) {
    for id in cluster.ids() {
        until(PATIENCE, format!("node {id} to vote"), async || {
            let status = cluster.status(id).await?;
            let list = MembersStub::new(cluster.line(id)).list().await.ok()?;
            let own = list.members.into_iter().find(|it| it.id == id && it.incarnation == status.incarnation)?;
            (matches!(own.role, MemberRole::Leader | MemberRole::Voter) && !list.joint).then_some(())
        })
        .await;
    }
}
