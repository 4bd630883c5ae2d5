//! Three nodes of 256 MiB whose worker blocks its threads.

use std::time::Duration;

use tokio::time::sleep;
use traitwire::CallOptions;

use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::wait::{until, within};

/// The service of the example `printer`, of which this program is only a client.
#[traitwire::service(prefix = "printer", replicated)]
trait Printer {
    fn print(&mut self, pages: u8, seconds: u8);
    fn ring(&mut self);
    fn outcomes(&self) -> Vec<String>;
}

async fn outcomes(printer: &PrinterStub, count: usize) -> Vec<String> {
    until(PATIENCE, "the outcomes", async || printer.outcomes().await.ok().filter(|all| all.len() >= count)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: a worker blocks for a minute"]
async fn a_worker_that_blocks_for_a_minute_causes_no_election_and_holds_up_no_stop() {
    let mut machines = Machines::with_program(3, Program::Small(binary("printer"), 256 << 20)).await;
    machines.start_all(&[]).await;
    let term = machines.settled().await[0].term;
    let leader = machines.leader().await;
    let printer = PrinterStub::cluster(machines.urls()).with(CallOptions::new().timeout(PATIENCE));

    // The method has two threads. Their timeouts fire, and the other tasks keep their attempts.
    printer.print(18, 200).await.unwrap();
    let timed_out = outcomes(&printer, 2).await;
    assert!(timed_out.iter().all(|outcome| outcome.contains("has not ended within 1s")), "{timed_out:?}");
    sleep(Duration::from_secs(60)).await;
    machines.problem(leader, &["`printer.render` keep failing (16)", "still block"]).await;

    printer.ring().await.unwrap();
    assert_eq!(outcomes(&printer, 3).await[2..], ["done"]);
    for id in machines.ids() {
        assert_eq!(machines.status_of(id).await.term, term);
    }

    machines.process(leader).signal("TERM").await;
    let (code, log) = within(PATIENCE, "the leader to exit", machines.exited(leader)).await;
    assert_eq!(code, Some(0), "{log}");
}
