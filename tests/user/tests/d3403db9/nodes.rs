//! FROZEN: never edit. A node with two services: callers, a panic, a leader task and an upgrade.

use std::time::Duration;

use tokio::net::TcpListener;
use traitwire::stream::StreamExt;
use traitwire::{Bytes, Call, CallOptions, Code, Executed, Layer, Next, RpcClient, RpcResult};
use traitwire_raft::Caller;
use traitwire_raft::node::Node;
use traitwire_raft::replicated::{Both, Machine, Replica};
use traitwire_raft::rsm::{MACHINERY, NodeConfig, RsmHandle, program_versions};

use super::services::*;
use super::{PATIENCE, until};

struct EverybodyIsAda;

#[traitwire::async_trait]
impl Layer for EverybodyIsAda {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        call.set_extension(Caller::Client("ada".to_owned()));
        next.run(call).await
    }
}

fn patient() -> CallOptions {
    CallOptions::new().timeout(PATIENCE)
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

fn version_of_rooms(rsm: &RsmHandle<Machine<Pair>>) -> u32 {
    rsm.versions().versions.iter().find(|it| it.name == "rooms").unwrap().version
}

#[tokio::test]
async fn a_node_runs_two_services_for_named_callers() {
    let data = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("hotel", 1, data.path()).quota_bytes(1 << 20).accept_changed_replies();
    let machine = Machine::<Pair>::new(Both::default()).with_frees_space(|_state, _method, _arguments| false);
    let replica = Replica::open_machine(&config, machine).unwrap();
    let node: &Node<Machine<Pair>> = replica.node();
    let (listener, url) = listen().await;
    tokio::spawn(node.serve(replica.server().layer(EverybodyIsAda), listener, std::future::pending()));

    // The trait `ConnectStub` is in scope beside the service, and a method of the service goes before it.
    let rooms = RoomsStub::connect(&url).with(patient());
    let meter = MeterStub::cluster([&url]).with(patient());
    assert_eq!(rooms.hold(1, 3_600).await, Ok(3));
    assert_eq!(rooms.hold(1, 3_600).await, Err(HoldError::Taken { by: Some("ada".to_owned()) }));
    assert_eq!(rooms.is_mine(1).await, Ok(true));
    meter.measure(1, 2, 0.0).await.unwrap();
    assert_eq!((meter.connect().await, meter.events().await), (Ok(1), Ok(true)));

    let panicked = rooms.average(0).await.unwrap_err();
    assert_eq!((panicked.code(), panicked.executed()), (Code::Internal, Executed::No));
    assert_eq!(node.rsm().read(|machine| machine.state().0.cleaned.len()).await, Ok(0));

    let mut events = rooms.events(None).await.unwrap().skip(1);
    replica.while_leading(async |leading| {
        let _taken_by_an_earlier_run = RoomsStub::new(leading.client()).hold(2, 0).await;
        Ok(())
    });
    assert_eq!(events.next().await.unwrap().unwrap().events, [RoomEvent::Held(2)]);
    assert!(matches!(events.next().await.unwrap().unwrap().events[..], [RoomEvent::Freed { room: 2, .. }]));
    assert_eq!(rooms.held_live().await.unwrap().next().await, Some(Ok(1)));

    let Both(hotel, readings) = node.rsm().peek(|machine: &Machine<Pair>| machine.state().clone());
    assert_eq!((hotel.held.len(), readings.inverses[&(1, 2)]), (1, f64::INFINITY));
    replica.stop().await;
}

#[test]
fn a_version_rises_when_it_is_no_longer_held() {
    let data = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("hotel", 1, data.path());
    // Each release has a runtime of its own, whose end closes the directory.
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime().block_on(async {
        type Earlier = (earlier::RoomsCalls<earlier::Inn>, MeterCalls<Readings>);
        let replica = Replica::<Earlier>::open(&config, Both::default()).unwrap();
        let (listener, url) = listen().await;
        tokio::spawn(replica.serve(listener, std::future::pending()));
        assert_eq!(earlier::RoomsStub::connect(url).with(patient()).rooms_per_guest(1).await, Ok(0));
        replica.stop().await;
    });
    runtime().block_on(async {
        let replica = Replica::<Pair>::open(&config.hold_version(), Both::default()).unwrap();
        let rsm = replica.node().rsm();
        until(|| rsm.peek(|machine| machine.state().0.cleaned == [0])).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(rsm.versions().holds_version && version_of_rooms(rsm) == 2);

        rsm.hold_version(false);
        until(|| rsm.peek(|machine| machine.state().0.upgrades == [3])).await;
        let rooms = RoomsStub::new(RpcClient::in_process(replica.services())).with(patient());
        // A new command is refused until the leader has found that all voters know it.
        let hold = async {
            loop {
                match rooms.hold(1, 60).await {
                    Err(HoldError::Call(error)) if error.code() == Code::FailedPrecondition => {}
                    held => return held,
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert_eq!(tokio::time::timeout(PATIENCE, hold).await, Ok(Ok(3)));
        replica.stop().await;
    });
}

#[test]
fn a_program_knows_its_versions() {
    let versions = program_versions::<Machine<Pair>>();
    assert_eq!(versions[0].name, MACHINERY);
    let own: Vec<_> = versions[1..].iter().map(|it| (it.name.as_str(), it.oldest, it.newest)).collect();
    assert_eq!(own, [("rooms", 2, 3), ("Meter", 1, 1)]);
}
