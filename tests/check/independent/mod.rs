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
use crate::{assert_found, finds};

finds!(channels, ChannelsCalls, Channels, ["restored", "retention_days"]);
finds!(courses, CoursesCalls, Courses, ["`idempotent`", "waiting"]);
finds!(helpdesk, HelpdeskCalls, Helpdesk, ["the index has only open tickets"]);
finds!(polls, PollsCalls, Polls, ["on every node"]);
finds!(warehouse, WarehouseCalls, Warehouse, ["not executed", "warehouse.ship"]);

#[test]
fn ratings() {
    assert_found(
        || check_server(|| RatingsServer::new(Ratings::<true>::default())),
        || check_server(|| RatingsServer::new(Ratings::<false>::default())),
        &["NaN"],
    );
}
