//! The log notes the time that counts against leases, so that little of it is lost with a leader.

use std::time::Duration;

use crate::common::machines::{Machines, PATIENCE};
use crate::common::wait::until;

async fn left_ms(machines: &Machines) -> u64 {
    machines.client([1]).with_timeout(PATIENCE).stub().list_leases().await.unwrap()[0].left_ms
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_leader_notes_the_time_more_often_while_a_lease_is_about_to_end() {
    let machines = Machines::bootstrapped(1).await;
    machines.client([1]).with_timeout(PATIENCE).stub().grant_lease(16_000, None).await.unwrap();
    // Without a lease, the entries of an idle log are nine seconds apart.
    let left =
        until(PATIENCE, "a later entry", async || Some(left_ms(&machines).await).filter(|it| *it < 14_000)).await;
    assert!(left > 7_000, "{left} ms are left");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_notes_the_time_before_it_stops() {
    let mut machines = Machines::bootstrapped(1).await;
    machines.client([1]).with_timeout(PATIENCE).stub().grant_lease(3_600_000, None).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    machines.process(1).signal("TERM").await;
    machines.exited(1).await;
    machines.start(1, &[]).await;
    assert!(left_ms(&machines).await < 3_597_500);
}
