//! FROZEN: never edit. State machines without the macro, as trait objects and behind the generic types of a node.

use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use traitwire::RpcResult;
use traitwire_raft::node::{LeaderClient, Node};
use traitwire_raft::replicated::Machine;
use traitwire_raft::rsm::{
    ApplyContext, Digest, InvalidInput, NodeConfig, RawStateMachine, RsmHandle, Snapshot, StateMachine,
};

use super::services::*;
use super::until;

/// It is neither `Sync` nor `Clone`, which a state need not be.
#[derive(Default, Serialize, Deserialize)]
struct Sum(std::cell::Cell<i64>);

impl StateMachine for Sum {
    type Command = i64;
    type Reply = i64;
    type Query = ();
    type Answer = i64;

    fn apply(&mut self, more: i64) -> i64 {
        self.0.set(self.0.get() + more);
        self.0.get()
    }

    fn query(&self, (): ()) -> i64 {
        self.0.get()
    }

    fn state_versions() -> RangeInclusive<u32> {
        1..=2
    }

    fn upgrade_state(&mut self, _to: u32) {
        self.0.set(100 * self.0.get());
    }

    fn frees_space(&self, more: &i64) -> bool {
        *more < 0
    }
}

/// Keeps the text of its last command, and writes its own snapshot.
#[derive(Default)]
struct Last(String);

impl Snapshot for Last {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        Box::new(io::Cursor::new(self.0.clone()))
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        Some(self.0.len() as u64)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0 = io::read_to_string(snapshot)?;
        Ok(())
    }

    fn note_restored(&mut self, _revision: u64) {}

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        io::read_to_string(snapshot).map(drop)
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        digest.add("last", &self.0);
    }
}

/// The type of an answer that is written later.
type Unwritten = Box<dyn FnMut(String) -> RpcResult<String> + Send>;

impl RawStateMachine for Last {
    fn command_names() -> Vec<&'static str> {
        vec!["set"]
    }

    fn service_versions() -> Vec<(&'static str, RangeInclusive<u32>)> {
        vec![("last", 1..=1)]
    }

    fn upgrade_service(&mut self, _cx: &ApplyContext, _service: &str, _to: u32) {}

    fn check_command(command: &str) -> Result<Option<&'static str>, InvalidInput> {
        if command == "null" { Err(InvalidInput("null is not a command".to_owned())) } else { Ok(Some("set")) }
    }

    fn apply_raw(&mut self, _cx: &ApplyContext, command: &str) -> Result<String, InvalidInput> {
        self.0 = command.to_owned();
        Ok(self.0.len().to_string())
    }

    fn prefetch(&self, upcoming: &mut dyn Iterator<Item = &str>) {
        upcoming.for_each(drop);
    }

    fn frees_space_raw(&self, command: &str) -> bool {
        command.len() < self.0.len()
    }

    fn query_raw(&self, _cx: &ApplyContext, _query: &str) -> Result<RpcResult<Unwritten>, InvalidInput> {
        let last = self.0.clone();
        Ok(Ok(Box::new(move |_| Ok(last.clone()))))
    }
}

#[test]
fn state_machines_are_trait_objects() {
    let cx = ApplyContext::new(1, Duration::ZERO, 0);
    let hotel = Machine::<RoomsCalls<Hotel>>::default();
    let machines: [(Box<dyn RawStateMachine>, &str); 3] = [
        (Box::new(Sum::default()), "7"),
        (Box::new(Last::default()), "7"),
        (Box::new(hotel), r#"{"rooms.average":{"guests":1}}"#),
    ];
    for (mut machine, command) in machines {
        assert!(!machine.frees_space_raw(command));
        let (first, mut before, mut after) = (machine.snapshot(), Digest::default(), Digest::default());
        machine.add_to_digest(&mut before);
        machine.apply_raw(&cx, command).unwrap();
        let state: &mut dyn Snapshot = &mut *machine;
        state.restore(&mut { first }).unwrap();
        state.add_to_digest(&mut after);
        assert_eq!(before.difference(&after), None);
    }

    let mut sum = Sum::default();
    let typed: &mut dyn StateMachine<Command = i64, Reply = i64, Query = (), Answer = i64> = &mut sum;
    assert_eq!(typed.apply_with(&cx, 2), 2);
    typed.upgrade_state(2);
    assert_eq!(typed.query(()), 200);
}

/// Code of a user that works with any state machine.
async fn open<M: RawStateMachine>(data: &std::path::Path, machine: M) -> Node<M> {
    let node = Node::open(&NodeConfig::new("machines", 1, data), machine).unwrap();
    until(|| node.status().leader == Some(1) && node.rsm().applied_index() > 0).await;
    node
}

fn is_shared<T: Clone + Send + Sync + std::fmt::Debug + 'static>(_: &T) {}

#[tokio::test]
async fn a_node_lends_its_typed_state() {
    let data = tempfile::tempdir().unwrap();
    let node: Node<Sum> = open(data.path(), Sum::default()).await;
    let (rsm, leader): (&Arc<RsmHandle<Sum>>, LeaderClient<Sum>) = (node.rsm(), node.leader());
    is_shared(&node);
    is_shared(rsm);
    is_shared(&leader);
    assert_eq!(leader.submit(&2).await, Ok(2));
    assert_eq!(rsm.submit(&3, None).await, Ok(5));
    assert_eq!((leader.query(&()).await, rsm.query(()).await), (Ok(5), Ok(5)));
    leader.catch_up().await.unwrap();

    // A closure may borrow, and neither it nor its result need be `Send`.
    let factor = std::rc::Rc::new(2);
    assert_eq!(*rsm.peek(|sum: &Sum| std::rc::Rc::new(sum.0.get() * *factor)), 10);
    assert_eq!(rsm.peek_at(|cx: &ApplyContext, sum| (cx.revision() > 0, sum.0.get())), (true, 5));
    assert_eq!(rsm.try_peek(|_cx, sum| sum.0.get()), Some(5));
    assert_eq!(rsm.read(|sum| sum.0.get() * *factor).await, Ok(10));
    let spawned = rsm.clone();
    let read = tokio::spawn(async move { spawned.read_at(|_cx, sum| sum.0.get()).await });
    assert_eq!(read.await.unwrap(), Ok(5));
    assert!(rsm.versions().versions.iter().any(|it| it.name == "state" && it.newest == 2));
    node.stop().await;
    rsm.join().await.unwrap();
}

#[tokio::test]
async fn a_node_runs_a_raw_state_machine() {
    let data = tempfile::tempdir().unwrap();
    let node = open(data.path(), Last::default()).await;
    let (command, null): (Box<RawValue>, _) = (to_raw_value("text").unwrap(), to_raw_value(&()).unwrap());
    assert_eq!(node.leader().submit_raw(&command).await.unwrap().get(), "6");
    assert!(node.rsm().submit_raw(&null, None).await.is_err());
    assert_eq!(node.rsm().query_raw(&null).await.unwrap().get(), r#""text""#);
    assert_eq!(node.rsm().peek(|last| last.0.len()), 6);
    node.stop().await;
}
