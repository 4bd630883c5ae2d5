//! A server that has forgotten the id of a put refuses its copies, and goes on accepting new puts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use traitwire::{Bytes, Call, KVError, KvClient, RpcClient, RpcError, RpcResult, Transport};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::kv_single::server::SingleKvServer;
use traitwire_kv::services::kv::KvStub;
use traitwire_raft::client::command_id::CommandId;

/// How many ids the server keeps.
const KEPT: usize = 4;

/// What happens to the next put.
#[derive(Clone, Copy)]
enum Fault {
    LoseRequest,
    /// The put is applied, its key is deleted, the server forgets it, and only then the client notices the loss.
    LoseReplyForLong,
}

/// A network in front of a server in this process.
struct Network {
    server: RpcClient,
    fault: Mutex<Option<Fault>>,
    /// All puts that have entered it.
    puts: Mutex<Vec<Call>>,
}

impl Network {
    /// Its server has forgotten some ids, and has then been idle for a day.
    async fn start() -> Arc<Self> {
        let server = RpcClient::in_process(SingleKvServer::new().keeping_command_ids(KEPT));
        let network = Arc::new(Self { server, fault: Mutex::default(), puts: Mutex::default() });
        network.forget().await;
        tokio::time::advance(Duration::from_secs(24 * 60 * 60)).await;
        network
    }

    /// One new client of each kind.
    fn clients(self: &Arc<Self>) -> [Box<dyn KvClient>; 2] {
        let client = RpcClient::with_transport(self.clone()).build();
        [Box::new(SingleKvClient::new(client.clone())), Box::new(ClusterKvClient::with_clients([client]))]
    }

    /// Makes the server forget all ids that it has now.
    async fn forget(&self) {
        let stub = KvStub::new(self.server.clone());
        for _ in 0..=2 * KEPT {
            let revision = stub.delete("absent", 1, None).await.unwrap().revision;
            let put = json!({ "_traitwire_id": CommandId::new(revision), "key": "absent", "value": "", "version": 7 });
            self.server.try_call::<_, Value>("put", &put).await.unwrap();
        }
    }

    /// Deletes the key of the tests, and returns whether it existed.
    async fn delete(&self) -> bool {
        KvStub::new(self.server.clone()).delete("job", 1, None).await.unwrap().err.is_none()
    }
}

#[traitwire::async_trait]
impl Transport for Network {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        if call.method != "put" {
            return self.server.forward(call).await;
        }
        self.puts.lock().unwrap().push(call.clone());
        let fault = self.fault.lock().unwrap().take();
        match fault {
            None => return self.server.forward(call).await,
            Some(Fault::LoseRequest) => {}
            Some(Fault::LoseReplyForLong) => {
                self.server.forward(call).await.unwrap();
                assert!(self.delete().await);
                self.forget().await;
            }
        }
        Err(RpcError::unavailable("the connection broke").maybe_executed())
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_client_succeeds_even_if_its_first_request_is_lost() {
    let network = Network::start().await;
    for fault in [None, Some(Fault::LoseRequest)] {
        for kv in network.clients() {
            *network.fault.lock().unwrap() = fault;
            assert_eq!(kv.put("job", "once", 0).await, Ok(()));
            assert!(network.delete().await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_put_of_a_client_takes_two_requests() {
    for kind in 0..2 {
        let network = Network::start().await;
        let kv = &network.clients()[kind];
        kv.put("job", "first", 0).await.unwrap();
        kv.put("job", "second", 1).await.unwrap();
        assert_eq!(network.puts.lock().unwrap().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_of_a_forgotten_put_is_maybe() {
    for kind in 0..2 {
        let network = Network::start().await;
        let kv = &network.clients()[kind];
        kv.put("job", "before", 0).await.unwrap();
        assert!(network.delete().await);
        *network.fault.lock().unwrap() = Some(Fault::LoseReplyForLong);
        assert_eq!(kv.put("job", "once", 0).await, Err(KVError::Maybe));
        assert!(!network.delete().await);
    }
}

#[tokio::test(start_paused = true)]
async fn no_late_copy_of_a_forgotten_put_is_applied() {
    for kind in 0..2 {
        let network = Network::start().await;
        let kv = &network.clients()[kind];
        *network.fault.lock().unwrap() = Some(Fault::LoseRequest);
        kv.put("job", "once", 0).await.unwrap();
        assert!(network.delete().await);
        network.forget().await;
        let copies = std::mem::take(&mut *network.puts.lock().unwrap());
        for mut copy in copies {
            copy.deadline = None;
            network.server.forward(copy).await.unwrap_err();
        }
        assert!(!network.delete().await);
    }
}
