//! Services with one mistake each, which a model wrote from the guide without seeing the check.

mod channels;
mod courses;
mod helpdesk;
mod polls;
mod ratings;
mod warehouse;

use traitwire::check_server;

use self::channels::{ChannelsCalls, State as Channels};
use self::courses::{CoursesCalls, State as Courses};
use self::helpdesk::{HelpdeskCalls, State as Helpdesk};
use self::polls::{PollsCalls, State as Polls};
use self::ratings::{RatingsServer, State as Ratings};
use self::warehouse::{State as Warehouse, WarehouseCalls};
use crate::{assert_found, calls_in, failure, finds, replicated};

finds!(channels, ChannelsCalls, Channels, ["restored", "retention_days"]);
finds!(courses, CoursesCalls, Courses, ["`idempotent`", "waiting"]);
finds!(helpdesk, HelpdeskCalls, Helpdesk, ["the index has only open tickets"]);
finds!(warehouse, WarehouseCalls, Warehouse, ["not executed", "warehouse.ship"]);

#[test]
fn ratings() {
    assert_found(
        || check_server(|| RatingsServer::new(Ratings::<true>::default())),
        || check_server(|| RatingsServer::new(Ratings::<false>::default())),
        &["NaN"],
    );
}

/// This mistake shows only in a tie, and then in half of all runs. So the default settings may miss it.
#[test]
fn polls() {
    let report = failure(replicated::<PollsCalls<Polls<true>>>().seed(1).replays(20)).unwrap();
    assert!(report.contains("on every node") && calls_in(&report).len() <= 5, "{report}");
    assert_eq!(failure(replicated::<PollsCalls<Polls<false>>>()), None);
}
