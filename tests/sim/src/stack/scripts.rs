//! Runs of whole nodes written by hand.

use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use traitwire_raft::services::rsm::ReplyErr;
use traitwire_raft_core::services::raft::{Index, NodeId};

use super::log::RunLog;
use super::plan::StackPlan;
use super::program::Node;
use super::run::{converge, in_virtual_time, store};
use super::world::World;
use crate::trace::Trace;
use crate::violation::{Rule, Violation, ensure};

/// Longer than any message is in flight.
const A_WHILE: Duration = Duration::from_millis(300);

/// Two leaders assign the same index, and the first command is committed there. The client of the second command must
/// not receive the reply to the first, and no client may learn anything definite that is wrong.
///
/// # Errors
/// If that is not so.
pub fn reused_index(seed: u64) -> Result<(), Violation> {
    in_virtual_time(seed, async {
        let plan = StackPlan { nodes: 5, ..StackPlan::calm(seed) };
        let mut world = World::new(plan, store(), RunLog::new(Trace::brief()))?;
        let first = world.leader_besides(&[]).await?;
        let warm = submit(&world, first, "warm").await.expect("it does not panic");
        ensure(warm.is_ok(), Rule::Bar, || format!("{warm:?}"))?;
        converge(&world).await?;

        // The first leader reaches only one other node, which is not a majority.
        let friend = (1..=5).find(|id| *id != first).expect("there are five");
        let pair = [first, friend];
        world.cut(|from, to| pair.contains(&from) != pair.contains(&to));
        let one = submit(&world, first, "one");
        sleep(A_WHILE).await;
        let second = world.leader_besides(&pair).await?;
        world.cut(|from, to| from == second || to == second || pair.contains(&from) != pair.contains(&to));
        let two = submit(&world, second, "two");
        sleep(A_WHILE).await;
        let index_one = last_index(&world, first);
        let index_two = last_index(&world, second);
        ensure(index_one == index_two, Rule::Bar, || format!("the script does not work: {index_one} and {index_two}"))?;

        // Without the second leader, the log with the first command is the longest.
        world.cut(|from, to| from == second || to == second);
        world.leader_besides(&[second]).await?;
        sleep(A_WHILE).await;
        world.calm_down().await?;
        converge(&world).await?;
        let [one, two] = [one.await, two.await].map(|returned| returned.expect("it does not panic"));
        let perhaps = |returned: &Submitted| matches!(returned, Err(error) if error.may_be_submitted());
        ensure(perhaps(&one) && perhaps(&two), Rule::AppliedOnce, || format!("{one:?}, {two:?}"))?;
        let leader = world.leader_besides(&[]).await?;
        let state = node(&world, leader).state()?.lines.unwrap_or_default().concat();
        let found = ["one", "two"].map(|key| state.contains(&format!("\"{key}\"")));
        ensure(found == [true, false], Rule::Bar, || format!("the script does not work: {state}"))
    })
}

/// The result of a submitted command.
type Submitted = Result<Box<RawValue>, ReplyErr>;

fn node(world: &World, id: NodeId) -> &Arc<dyn Node> {
    world.node(id).expect("all nodes run in this script")
}

/// Puts a key that does not exist at a node, without a client.
pub(super) fn submit(world: &World, id: NodeId, key: &str) -> JoinHandle<Submitted> {
    let node = node(world, id).clone();
    let command = serde_json::json!({ "put": { "key": key, "value": "", "version": 0 } });
    let command = serde_json::value::to_raw_value(&command).expect("it has string keys");
    tokio::spawn(async move { node.submit(&command).await })
}

fn last_index(world: &World, id: NodeId) -> Index {
    node(world, id).raft().status().last_index
}
