//! FROZEN: never edit. Each deprecated name of e682fa9 has the effect of its successor.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use traitwire::{CoalesceLimits, InProcess, InProcessTransport, Retry, RpcClient, RpcResult, Server};
use traitwire_kv::kv_raft::raft::core::{ClientRefusal, Options, RaftConfig, RaftRole, Refusal, Role};
use traitwire_kv::kv_raft::raft::storage::wal::{Wal, WalConfig, WalOptions};
use traitwire_kv::kv_raft::raft::storage::{Identity, RealDisk};
use traitwire_kv::kv_raft::raft::{Applies, ApplyStream, Raft, RaftHandle, RpcTransport};
use traitwire_kv::kv_raft::rsm::{Rsm, RsmConfig, RsmHandle, RsmOptions};
use traitwire_kv::services::raft::Membership;

#[test]
fn old_types_are_their_successors() {
    assert_eq!(TypeId::of::<InProcess>(), TypeId::of::<InProcessTransport>());
    assert_eq!(TypeId::of::<Options>(), TypeId::of::<RaftConfig>());
    assert_eq!(TypeId::of::<Refusal>(), TypeId::of::<ClientRefusal>());
    assert_eq!(TypeId::of::<Role>(), TypeId::of::<RaftRole>());
    assert_eq!(TypeId::of::<WalOptions>(), TypeId::of::<WalConfig>());
    assert_eq!(TypeId::of::<Raft>(), TypeId::of::<RaftHandle>());
    assert_eq!(TypeId::of::<Applies>(), TypeId::of::<ApplyStream>());
    assert_eq!(TypeId::of::<Rsm<u8>>(), TypeId::of::<RsmHandle<u8>>());
    assert_eq!(TypeId::of::<RsmOptions>(), TypeId::of::<RsmConfig>());
}

#[test]
fn old_constructors_make_the_same_values() {
    assert_eq!(format!("{:?}", Retry::never()), format!("{:?}", Retry::only_declared()));
    assert_eq!(Retry::never().max_retries, 0);
    assert_eq!(format!("{:?}", CoalesceLimits::off()), format!("{:?}", CoalesceLimits::disabled()));
    assert_eq!(CoalesceLimits::off().max_batch_calls, 1);
    assert_eq!(Membership::of([3, 1, 2]), Membership::from_voters([1, 2, 3]));
}

struct Echo;

#[traitwire::async_trait]
impl Server for Echo {
    async fn dispatch(&self, _name: &str, args: String) -> String {
        args
    }
}

#[tokio::test]
async fn a_transport_replaces_the_url_and_keeps_the_other_settings() {
    let transport = Arc::new(InProcess::new(Arc::new(Echo)));
    let client = RpcClient::builder("not a URL").client_id(7).transport(transport).build();
    let reply: RpcResult<String> = client.try_call("echo", &"hello").await;
    assert_eq!(reply.unwrap(), "hello");
    assert_eq!(client.client_id(), 7);
}

#[tokio::test]
async fn ended_waits_until_the_node_has_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::new(folder.path()).unwrap());
    let opened = Wal::open(disk, Identity { cluster: "log".to_owned(), node: 1 }, WalOptions::default()).unwrap();
    let transport = Arc::new(RpcTransport::new("log", 1, &BTreeMap::new()));
    let (raft, _applies) = Raft::start("log", Options::new(1, Membership::of([1]), 0), opened, transport).unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(20), raft.ended()).await.is_err());
    raft.stop().await;
    raft.ended().await.unwrap();
}
