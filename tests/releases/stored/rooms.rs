//! What d3403db9 has written for two services: a history, and a snapshot with a part in JSON and a part in CBOR.

mod service;

use std::collections::BTreeMap;

use traitwire_raft::replicated::{Both, assert_history_holds};
use traitwire_raft::rsm::Snapshot;

use self::service::*;
use super::stored;

#[test]
fn the_recorded_history_holds() {
    assert_history_holds::<Pair>(stored("d3403db9").join("rooms"), Both::default, async |client| {
        let (rooms, meter) = (RoomsStub::new(client.clone()), MeterStub::new(client));
        rooms.hold(1, 1).await.unwrap();
        rooms.hold(2, 60).await.unwrap();
        rooms.hold(2, 60).await.unwrap_err();
        rooms.hold(3, 60).await.unwrap();
        rooms.leave(3).await.unwrap();
        rooms.close_at(0).await.unwrap();
        meter.measure(-1, 2, 0.0).await.unwrap();
        meter.measure(3, -4, 3.0).await.unwrap();
    });
}

#[test]
fn a_snapshot_is_read_exactly() {
    let bytes = std::fs::read(stored("d3403db9").join("rooms/pair.snapshot")).unwrap();
    Both::<Hotel, Readings>::check_snapshot(&mut &bytes[..]).unwrap();
    let mut state = Both::<Hotel, Readings>::default();
    state.restore(&mut &bytes[..]).unwrap();

    let label = Shape::Label { text: "größe".to_owned(), is_shown: true };
    let readings = Readings {
        inverses: BTreeMap::from([((-1, 2), f64::INFINITY), ((3, -4), 1.0 / 3.0)]),
        last: Some(None),
        wide: (u128::MAX, i128::MIN, 0.1),
        shapes: vec![Shape::Point, Shape::Letter('🦀'), Shape::Line(i64::MIN, u64::MAX), label],
    };
    assert_eq!(state, Both(Hotel { held: BTreeMap::from([(2, None)]), is_closed: true, ..Hotel::default() }, readings));
}
