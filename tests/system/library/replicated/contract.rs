//! A contract with the option `node_feature` has all that a node needs once the feature is on.

use std::time::Duration;

use traitwire_contract::{TALLY_SERVICE, TallyServer, TallyStub};

#[tokio::test]
async fn the_feature_brings_the_state_the_events_and_the_timers() {
    assert!(TALLY_SERVICE.state.is_some());
    let server = TallyServer::local(0_i64);
    let tally = TallyStub::new(server.client());
    assert_eq!(tally.add(2).await, Ok(2));
    server.advance(Duration::from_secs(60));
    assert_eq!((server.take_events(), tally.value().await), (vec![2], Ok(0)));
}
