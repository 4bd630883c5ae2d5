//! FROZEN: never edit. Date timers, panics in a local server, and a history in format 2.

use std::time::{Duration, SystemTime};

use traitwire_raft::replicated::assert_history_holds;
use traitwire_raft::rsm::ApplyContext;

use super::auction::*;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/b6070811/stored");
const HOUR: Duration = Duration::from_secs(3_600);

fn closed_lots(house: &House) -> Vec<u32> {
    house.closed.iter().map(|(lot, _)| *lot).collect()
}

#[tokio::test]
async fn a_timer_runs_at_its_date() {
    let began = SystemTime::now();
    let server = AuctionServer::local(House::default());
    let auction = AuctionStub::new(server.client());
    auction.offer(1, 7_200).await.unwrap();
    auction.offer(2, 3_600).await.unwrap();
    auction.offer(3, 3_600).await.unwrap();
    auction.withdraw(3).await.unwrap();
    assert_eq!(server.pending_timers(), 2);

    server.advance(HOUR + HOUR / 2);
    assert_eq!(server.peek(closed_lots), [2]);
    server.advance(HOUR);
    assert_eq!(server.peek(closed_lots), [2, 1]);
    // Dates are rounded to milliseconds.
    assert!(server.peek(|house| house.closed[1].1) + Duration::from_millis(2) >= began + 2 * HOUR);
}

#[tokio::test]
async fn a_local_server_undoes_a_panic_and_keeps_its_timer() {
    let server = AuctionServer::local(House::default());
    let auction = AuctionStub::new(server.client());
    auction.bid(5).await.unwrap();
    auction.share(0).await.unwrap_err();
    assert_eq!(auction.price().await, Ok(5));

    auction.offer(0, 3_600).await.unwrap();
    server.advance(2 * HOUR);
    assert_eq!(server.failed_timers(), 1);
    assert!(server.peek(|house| house.closed.is_empty()));
}

#[test]
fn a_context_has_the_time_of_its_entry() {
    let cx = AuctionContext::from(ApplyContext::new(1, HOUR, 0));
    assert_eq!(cx.entry_time(), HOUR);
    House::default().offer(&cx, 1, 60);
}

/// Lot 1 closes between the calls, and lot 2 after the last one.
#[test]
fn the_recorded_history_holds() {
    assert_history_holds::<AuctionCalls<House>>(STORED, House::default, async |client| {
        let auction = AuctionStub::new(client);
        auction.offer(1, 1).await.unwrap();
        auction.offer(2, 3_600).await.unwrap();
        auction.offer(3, 3_600).await.unwrap();
        auction.withdraw(3).await.unwrap();
        auction.bid(7).await.unwrap();
    });
}
