//! The rule that growth is refused in time, so that deletes commit on a full disk.

use std::time::Duration;

use crate::plan::SECOND_US;
use crate::stack::run::{cluster_client, last_client};
use crate::stack::world::World;
use crate::violation::{Rule, Violation, ensure};

/// The space that one node has left, and more values than fit there.
const FREE_BYTES: u64 = 150_000;
const VALUE_BYTES: usize = 1_500;
const VALUES_MAX: usize = 200;

const CALL_TIME: Duration = Duration::from_secs(5);

/// Cuts off a minority, fills the disk of a node that the others need, and deletes all that was accepted.
pub(super) async fn deletes_commit(world: &mut World, random: &mut fastrand::Rng) -> Result<(), Violation> {
    let mut members = world.members();
    random.shuffle(&mut members);
    let away = members.split_off(members.len() / 2 + 1);
    world.log.line(|| format!("-- {away:?} stay away, and n{} has little space", members[0]));
    world.cut(|from, to| away.contains(&from) || away.contains(&to));
    world.host(members[0]).disk.leave_free(Some(FREE_BYTES));
    world.pass(3 * SECOND_US).await?;
    let kv = cluster_client(world, last_client(world));
    let value = "v".repeat(VALUE_BYTES);
    let mut count = 0;
    while kv.try_put(&format!("filler/{count}"), &value, 0, CALL_TIME).await.is_ok() {
        count += 1;
        ensure(count < VALUES_MAX, Rule::Storage, || "a full disk refuses nothing".to_owned())?;
    }
    let kv = kv.with_timeout(CALL_TIME);
    for number in 0..=count {
        let deleted = kv.stub().delete(&format!("filler/{number}"), 1, None).await;
        ensure(deleted.is_ok(), Rule::Liveness, || format!("delete {number} of {count} on a full disk: {deleted:?}"))?;
    }
    world.check_alive().await
}
