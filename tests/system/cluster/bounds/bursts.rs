//! Bursts of calls to the model service, which together cause more than a node's memory holds.

use super::model::{Caller, Keys, Work, effects};
use crate::common::burst::{
    BURST_PATIENCE, TOO_MANY_MEGABYTES, catch_up, restart_all, small_cluster, take_two_backups,
};
use crate::common::machines::binary;
use crate::common::wait::until;

const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    LargeReplies,
    ManyReplies,
    AddedRows,
    RewrittenRows,
    Events,
    PendingTimers,
    Everything,
}

impl Shape {
    fn work(self) -> Work {
        let none = Work::default();
        match self {
            Self::LargeReplies => Work { reply_bytes: 1_000_000, ..none },
            Self::ManyReplies => Work { reply_bytes: 260_000, ..none },
            Self::AddedRows => Work::rows(33, 10_000),
            Self::RewrittenRows => Work::rows(1, 1_000_000),
            Self::Events => Work { events: 4, event_bytes: 250_000, ..none },
            Self::PendingTimers => Work { timers: 10, timer_bytes: 100_000, timer_delay_ms: DAY_MS, ..none },
            Self::Everything => Work {
                padding: "p".repeat(10_000),
                reply_bytes: 100_000,
                events: 10,
                event_bytes: 10_000,
                timers: 1,
                timer_bytes: 100_000,
                timer_delay_ms: 100,
                ..Work::rows(4, 25_000)
            },
        }
    }
}

enum Target {
    Leader,
    AllNodes,
}

async fn outlive(shape: Shape, target: Target, keys: Keys) {
    let mut machines = small_cluster(3, binary("model")).await;
    let caller = Caller::default();
    let work = shape.work();
    let count = TOO_MANY_MEGABYTES * 1_000_000 / work.bytes();
    if shape == Shape::RewrittenRows {
        caller.insist(&machines, machines.leader().await, &work, 0..count, Keys::With).await;
    }
    let nodes = match target {
        Target::Leader => vec![machines.leader().await],
        Target::AllNodes => machines.ids(),
    };
    let done = caller.burst(&mut machines, &nodes, &work, count, keys).await;
    catch_up(&mut machines).await;
    restart_all(&mut machines).await;
    if shape == Shape::PendingTimers {
        // They are data of the service, and may rightly have filled its quota.
        caller.cancel_timers(&machines).await;
    } else {
        let has_fired = async || (effects(&machines).await["fired_timers"] == done * work.timers).then_some(());
        until(BURST_PATIENCE, "each timer to run once", has_fired).await;
    }
    caller.insist(&machines, 1, &Work::rows(1, 10), 0..1, Keys::Without).await;
    caller.check(&machines).await;
    catch_up(&mut machines).await;
}

/// A burst adds rows, which are then rewritten while backups and compactions merge their files. Those calls are
/// repeated, because a write stall rightly refuses them until the rows of the burst are flushed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: a burst of 500 MB"]
async fn rows_of_8_mib_beside_backups() {
    let mut machines = small_cluster(3, binary("model")).await;
    let caller = Caller::default();
    let work = Work::rows(1, 8 << 20);
    caller.burst(&mut machines, &[1, 2, 3], &work, 60, Keys::Without).await;
    let backups = take_two_backups(binary("model"), machines.urls());
    tokio::join!(backups, caller.insist(&machines, 1, &work, 0..40, Keys::With));
    catch_up(&mut machines).await;
    restart_all(&mut machines).await;
    caller.check(&machines).await;
}

macro_rules! bursts {
    ($($name:ident: $shape:ident, $target:ident, $keys:ident;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "slow: a burst of 330 MB"]
        async fn $name() {
            outlive(Shape::$shape, Target::$target, Keys::$keys).await;
        }
    )*};
}

bursts! {
    large_replies_with_keys_at_the_leader: LargeReplies, Leader, With;
    large_replies_without_keys_at_all_nodes: LargeReplies, AllNodes, Without;
    many_replies_with_keys_at_all_nodes: ManyReplies, AllNodes, With;
    many_replies_without_keys_at_the_leader: ManyReplies, Leader, Without;
    added_rows_with_keys_at_all_nodes: AddedRows, AllNodes, With;
    rewritten_rows_without_keys_at_the_leader: RewrittenRows, Leader, Without;
    events_with_keys_at_all_nodes: Events, AllNodes, With;
    events_without_keys_at_the_leader: Events, Leader, Without;
    pending_timers_with_keys_at_the_leader: PendingTimers, Leader, With;
    pending_timers_without_keys_at_all_nodes: PendingTimers, AllNodes, Without;
    everything_with_keys_at_the_leader: Everything, Leader, With;
    everything_without_keys_at_all_nodes: Everything, AllNodes, Without;
}
