//! The history in format 2 that b6070811 has written for a service with date timers.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use traitwire_raft::replicated::assert_history_holds;

use super::stored;

/// Sells lots.
#[traitwire::service(prefix = "auction", replicated, keep_keys = "2h")]
trait Auction {
    /// Raises the price, and returns the new one.
    #[rpc(tool)]
    fn bid(&mut self, more: u64) -> u64;

    /// The highest bid.
    #[rpc(tool, timeout = "1d")]
    fn price(&self) -> u64;

    /// Offers a lot until a date, which is this many seconds away.
    #[rpc(tool = "opt-in", timeout = "1h")]
    fn offer(&mut self, cx: &AuctionContext, lot: u32, seconds: u64);

    fn withdraw(&mut self, cx: &AuctionContext, lot: u32);

    /// Counts the bid, and then panics if there are no bidders.
    fn share(&mut self, bidders: u64) -> u64;

    /// Panics for lot 0.
    #[rpc(timer)]
    fn close(&mut self, cx: &AuctionContext, lot: u32);
}

#[derive(Default, Serialize, Deserialize)]
struct House {
    price: u64,
    /// The lots with the dates on which they were closed.
    closed: Vec<(u32, SystemTime)>,
}

impl Auction for House {
    fn bid(&mut self, more: u64) -> u64 {
        self.price += more;
        self.price
    }

    fn price(&self) -> u64 {
        self.price
    }

    fn offer(&mut self, cx: &AuctionContext, lot: u32, seconds: u64) {
        assert!(cx.entry_time() >= cx.time());
        cx.timer(lot).at_date(cx.wall_time() + Duration::from_secs(seconds)).close(lot);
    }

    fn withdraw(&mut self, cx: &AuctionContext, lot: u32) {
        cx.timer(lot).cancel();
    }

    fn share(&mut self, bidders: u64) -> u64 {
        self.price += 1;
        self.price / bidders
    }

    fn close(&mut self, cx: &AuctionContext, lot: u32) {
        self.closed.push((lot, cx.wall_time()));
        assert_ne!(lot, 0, "there is no such lot");
    }
}

/// Lot 1 closes between the calls, and lot 2 after the last one.
#[test]
fn the_recorded_history_holds() {
    assert_history_holds::<AuctionCalls<House>>(stored("b6070811").join("auction"), House::default, async |client| {
        let auction = AuctionStub::new(client);
        auction.offer(1, 1).await.unwrap();
        auction.offer(2, 3_600).await.unwrap();
        auction.offer(3, 3_600).await.unwrap();
        auction.withdraw(3).await.unwrap();
        auction.bid(7).await.unwrap();
    });
}
