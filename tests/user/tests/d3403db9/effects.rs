//! FROZEN: never edit. Timers, events, live queries and leader tasks without a node, and their descriptors.

use std::time::{Duration, SystemTime};

use traitwire::stream::StreamExt;
use traitwire::{MethodDescriptor, RpcResult, RpcStream};
use traitwire_raft::replicated::{Emits, Emitted, Leading, Replicated, Timer};
use traitwire_raft::rsm::ApplyContext;

use super::services::*;
use super::until;

fn freed(room: u32, reason: &str) -> RoomEvent {
    RoomEvent::Freed { room, reason: reason.to_owned() }
}

#[tokio::test]
async fn timers_run_when_the_clock_advances() {
    let server = RoomsServer::local(Hotel::default());
    let rooms = RoomsStub::new(server.client());
    assert_eq!(rooms.hold(1, 300).await, Ok(3));
    assert_eq!(rooms.hold(1, 300).await, Err(HoldError::Taken { by: None }));
    rooms.hold(2, 300).await.unwrap();
    rooms.leave(2).await.unwrap();
    rooms.close_at(5_000).await.unwrap();
    assert_eq!(server.pending_timers(), 3);

    server.advance(Duration::from_secs(300));
    let events: Vec<<RoomsCalls<Hotel> as Emits>::Event> = server.take_events();
    assert_eq!(events, [RoomEvent::Held(1), RoomEvent::Held(2), freed(2, "left"), freed(1, "late")]);
    server.advance(Duration::from_secs(5_000));
    assert_eq!(server.peek(|hotel| (hotel.cleaned.clone(), hotel.is_closed)), (vec![2, 1], true));
    assert_eq!(server.pending_timers(), 0);
    assert!(rooms.client().try_call::<_, ()>("rooms.shut", &()).await.is_err(), "only timers call it");
}

#[tokio::test]
async fn callers_follow_events_and_queries() {
    let server = RoomsServer::local(Hotel::default());
    tokio::spawn(server.run_timers());
    let rooms = RoomsStub::new(server.client());
    let mut events: RpcStream<Emitted<RoomEvent>> = rooms.events(None).await.unwrap();
    let mut held: RpcStream<usize> = rooms.held_live().await.unwrap();
    let mut is_mine: RpcStream<bool> = rooms.is_mine_live(7).await.unwrap();
    let Emitted { revision: first, events: none, .. } = events.next().await.unwrap().unwrap();
    assert!(none.is_empty());
    assert_eq!((held.next().await, is_mine.next().await), (Some(Ok(0)), Some(Ok(false))));

    rooms.hold(7, 3_600).await.unwrap();
    assert_eq!((held.next().await, is_mine.next().await), (Some(Ok(1)), Some(Ok(true))));
    rooms.hold(8, 0).await.unwrap();
    for expected in [RoomEvent::Held(7), RoomEvent::Held(8), freed(8, "late")] {
        assert_eq!(events.next().await.unwrap().unwrap().events, [expected]);
    }
    let again = rooms.events(Some(first)).await.unwrap().next().await;
    assert_eq!(again.unwrap().unwrap().events, [RoomEvent::Held(7)]);
}

#[tokio::test]
async fn a_local_server_runs_the_task_of_a_leader() {
    async fn task(leading: Leading) -> RpcResult<()> {
        assert!(leading.term() > 0 && leading.token() > 0);
        RoomsStub::new(leading.client()).close_at(0).await
    }
    let server = RoomsServer::local(Hotel::default());
    let running: tokio::task::AbortHandle = server.while_leading(task);
    until(|| server.peek_at(|_revision: u64, hotel| hotel.is_closed)).await;
    running.abort();
}

#[test]
fn a_unit_test_makes_its_own_context() {
    let date = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
    let plain = ApplyContext::new(9, Duration::from_secs(5), 0).with_caller("ada").with_version(2).with_wall_time(date);
    let cx = RoomsContext::from(plain);
    let plain: &ApplyContext = &cx;
    assert_eq!((plain.revision(), cx.caller(), cx.version(), cx.wall_time()), (9, Some("ada"), 2, date));
    assert!(!format!("{cx:?}").is_empty());

    let mut hotel = Hotel::default();
    assert_eq!(hotel.hold(&cx, 1, 60), Ok(2));
    assert!(hotel.is_mine(&cx, 1));
    let timer: Timer<'_, RoomsTimers<'_>> = cx.timer(1);
    timer.cancel();

    <RoomsCalls<Hotel>>::upgrade_service(&mut hotel, &ApplyContext::new(10, Duration::ZERO, 0), "rooms", 3);
    assert_eq!(hotel.upgrades, [3]);
}

#[test]
fn descriptors_have_versions_timers_and_streams() {
    let extensions = ROOMS_SERVICE.extensions();
    assert_eq!((extensions.oldest(), extensions.version(), extensions.state().is_some()), (2, 3, true));
    let timers: Vec<_> = extensions.timers().iter().map(|timer| timer.name).collect();
    assert_eq!(timers, ["rooms.expire", "rooms.clean", "rooms.shut"]);
    assert_eq!((ROOMS_SERVICE.version_name(), METER_SERVICE.version_name()), ("rooms", "Meter"));
    assert_eq!(METER_SERVICE.extensions().version(), 1);

    let streams: [&MethodDescriptor; 3] = [RoomsStub::EVENTS, RoomsStub::HELD_LIVE, RoomsStub::IS_MINE_LIVE];
    assert_eq!(streams.map(|stream| stream.name), ["rooms.events", "rooms.held.live", "rooms.mine.live"]);
    assert!(streams.iter().all(|stream| stream.is_stream() && ROOMS_SERVICE.method(stream.name).is_some()));
    assert!(ROOMS_SERVICE.method("rooms.expire").is_none() && ROOMS_SERVICE.method("rooms.convert").is_none());
    assert!(<Pair as Replicated>::frees_space("rooms.leave") && !<Pair as Replicated>::frees_space("rooms.hold"));

    assert_eq!(serde_json::to_string(&RoomsEventsArgs { after: Some(4) }).unwrap(), r#"{"after":4}"#);
    assert_eq!(serde_json::to_string(&RoomsIsMineLiveArgs { room: 4 }).unwrap(), r#"{"room":4}"#);
}
