//! A cluster with certificates: which calls they allow, and how they are renewed while clients write.

mod edits;
mod keys;
mod names;
mod problems;
mod quotas;
mod revocation;
mod settings;
mod strangers;

use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use serde_json::json;
use traitwire::{Code, HttpClientSource, RpcClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{KeyRange, KvStub};
use traitwire_kv::services::watch::{Changes, KvWatch, KvWatchStub};
use traitwire_raft::client::ClusterTransport;
use traitwire_raft::replicated::Consistency;
use traitwire_raft_core::services::raft::{Raft as _, RaftStub, Sender, TimeoutNowArgs};

use crate::common::credentials::Credentials;
use crate::common::exit;
use crate::common::machines::Machines;
use crate::common::process::new_command;
use crate::common::wait::{PATIENCE, soon, until, within};

/// Three nodes with certificates and a file of tokens.
pub(crate) struct Secured {
    pub(crate) machines: Machines,
    credentials: Credentials,
}

impl Secured {
    pub(crate) async fn start() -> Self {
        let mut secured = Self { machines: Machines::secured(3).await, credentials: Credentials::create(3).await };
        for id in 1..=3 {
            secured.start_node(id, &[]).await;
        }
        secured
    }

    async fn start_node(&mut self, id: u64, more: &[&str]) {
        let peers = self.machines.peers(self.machines.ids());
        let files = self.credentials.arguments(id);
        let files: Vec<_> = files.iter().map(|argument| argument.to_str().unwrap()).collect();
        self.machines.start_with_peers(id, &peers, &[&files, more].concat()).await;
    }

    /// Adds a token with these rights, and waits until all nodes know it.
    pub(crate) async fn add_token(&self, name: &str, rights: &[&str]) -> String {
        let token = self.credentials.token(&[&["add", name], rights].concat()).await;
        for id in 1..=3 {
            let rpc = self.rpc_with_token(id, &token);
            until(PATIENCE, "a node that knows the token", async || {
                rpc.try_call::<_, serde_json::Value>("member.list", &json!({})).await.ok()
            })
            .await;
        }
        token
    }

    /// A client with a token, and without a certificate.
    fn rpc_with_token(&self, id: u64, token: &str) -> RpcClient {
        self.credentials.connect_with_token(token)(&self.machines.url(id))
    }

    /// A client with the certificate of this name.
    fn http(&self, name: &str) -> HttpClientSource {
        self.credentials.tls(Some(name)).renewing_http_client()
    }

    fn rpc(&self, name: &str) -> RpcClient {
        RpcClient::builder(self.machines.url(1)).http_client(self.http(name)).build()
    }

    fn kv(&self, name: &str) -> ClusterKvClient {
        let http = self.http(name);
        let connect = move |url: &str| ClusterTransport::node_client(url).http_client(http.clone()).build();
        ClusterKvClient::connecting([1, 2, 3].map(|id| self.machines.url(id)), connect)
    }

    /// The value of a metric of node 1.
    async fn metric(&self, name: &str) -> f64 {
        self.credentials.cert(&["client", "prometheus"]).await;
        let client = self.credentials.tls(Some("prometheus")).http_client();
        let response = client.get(format!("{}/metrics", self.machines.url(1))).send().await.unwrap();
        let text = response.text().await.unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }

    /// Runs a command with the certificate of this name, and returns its exit code and what it says.
    async fn run(&self, name: &str, arguments: &[&str]) -> (Option<i32>, String) {
        let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
        command.args(arguments).env("TRAITWIRE_ENDPOINTS", self.machines.url(1)).kill_on_drop(true);
        for (variable, file) in [("CA", "ca.pem"), ("CERT", &format!("{name}.pem")), ("KEY", &format!("{name}.key"))] {
            command.env(format!("TRAITWIRE_{variable}"), self.credentials.file(file));
        }
        let Output { status, stdout, stderr } = within(PATIENCE, "a command", command.output()).await.unwrap();
        (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_may_do_what_their_certificates_say() {
    let secured = Secured::start().await;
    secured.credentials.cert(&["client", "ada"]).await;
    secured.credentials.cert(&["client", "grace", "--admin"]).await;
    secured.kv("ada").try_put("colour", "blue", 0, PATIENCE).await.unwrap();
    let (code, found) = secured.run("ada", &["kv", "get", "colour"]).await;
    assert_eq!((code, found.starts_with("blue")), (Some(exit::SUCCESS), true), "{found}");
    let (code, refused) = secured.run("ada", &["member", "remove", "3"]).await;
    assert_ne!(code, Some(exit::SUCCESS));
    assert!(refused.contains("client `ada` may not call `member."), "{refused}");
    let (code, removed) = secured.run("grace", &["member", "remove", "3"]).await;
    assert_eq!(code, Some(exit::SUCCESS), "{removed}");

    // Not even an admin can pass for a node, and a node cannot pass for another one.
    let depose = async |name: &str| {
        let raft = RaftStub::new(secured.rpc(name));
        let sender = Sender { cluster: "traitwire".to_owned(), from: 2, to: 1, ..Sender::default() };
        raft.timeout_now(sender, TimeoutNowArgs { term: 1 }).await.unwrap_err()
    };
    assert_eq!(depose("grace").await.code(), Code::PermissionDenied);
    let error = depose("node-3").await;
    assert!(error.message().contains("needs a certificate for spiffe://traitwire/node/2"), "{error}");

    // A certificate of another cluster, which the same authority has signed.
    secured.credentials.cert(&["client", "eve", "--cluster", "other"]).await;
    let error = secured.rpc("eve").try_call::<_, ()>("get", &json!({ "key": "colour" })).await.unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_without_certificates_may_do_what_their_tokens_say() {
    let secured = Secured::start().await;
    let token = secured.add_token("ada", &["--read", "config/", "--write", "orders/"]).await;
    let rpc = secured.rpc_with_token(2, &token);
    let call = async |method: &'static str, arguments: serde_json::Value| {
        rpc.try_call::<_, serde_json::Value>(method, &arguments).await.map_err(|error| error.code())
    };
    let put = |key: &str| json!({ "key": key, "value": "1", "version": 0 });
    assert!(call("put", put("orders/1")).await.is_ok());
    assert_eq!(call("put", put("config/1")).await, Err(Code::PermissionDenied));
    assert!(call("range", json!({ "prefix": "config/" })).await.is_ok());
    assert_eq!(call("range", json!({ "prefix": "" })).await, Err(Code::PermissionDenied));
    let watched = async |prefix: &str| {
        let stub = KvWatchStub::new(rpc.clone());
        let watch = stub.watch(vec![KeyRange::with_prefix(prefix)], None, true, false);
        // A stream that cannot begin ends with the error.
        let first = async { watch.await?.next().await.unwrap_or_else(|| panic!("nothing about {prefix}")) };
        within(PATIENCE, "a change", first).await.map(drop).map_err(|error| error.code())
    };
    assert_eq!(watched("orders/").await, Ok(()));
    assert_eq!(watched("secrets/").await, Err(Code::PermissionDenied));
    for method in ["member.remove", "backup.begin", "backup.state.tables", "raft.identify"] {
        assert_eq!(call(method, json!({ "id": 1 })).await, Err(Code::PermissionDenied), "{method}");
    }

    // Nobody can end the lease of somebody else, and with it remove the keys.
    secured.run("node-1", &["lease", "grant", "60"]).await;
    let (_, leases) = secured.run("node-1", &["lease", "list", "--json"]).await;
    let lease: serde_json::Value = serde_json::from_str(leases.lines().next().unwrap()).unwrap();
    assert_eq!(call("lease.revoke", json!({ "lease": lease["lease"] })).await, Ok(json!(false)));
    let foreign = json!({ "key": "orders/2", "value": "", "version": 0, "lease": lease["lease"] });
    until(PATIENCE, "the refusal of a foreign lease", async || {
        (call("put", foreign.clone()).await == Err(Code::NotFound)).then_some(())
    })
    .await;

    // A client of the cluster takes this for an answer, and does not try other nodes.
    let kv = ClusterKvClient::with_clients([1, 2, 3].map(|id| secured.rpc_with_token(id, &token)));
    let refused = soon(kv.stub().put("orders/2", "", 0, lease["lease"].as_u64(), None)).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound, "{refused}");

    // The same from the command line, with a file that contains the token.
    let file = secured.credentials.file("ada.token");
    std::fs::write(&file, format!("{token}\n")).unwrap();
    let get = async |key: &str| {
        let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
        command.args(["kv", "get", key]).env("TRAITWIRE_ENDPOINTS", secured.machines.url(3)).kill_on_drop(true);
        command.env("TRAITWIRE_CA", secured.credentials.file("ca.pem")).env("TRAITWIRE_TOKEN_FILE", &file);
        let Output { stdout, stderr, .. } = within(PATIENCE, "a command", command.output()).await.unwrap();
        String::from_utf8([stdout, stderr].concat()).unwrap()
    };
    assert!(get("orders/1").await.starts_with('1'));
    assert!(get("secrets/1").await.contains("`ada` may not read `secrets/1`: use the prefix `"));

    secured.credentials.token(&["remove", "ada"]).await;
    until(PATIENCE, "a token that is not known", async || {
        (call("get", json!({ "key": "orders/1" })).await == Err(Code::Unauthenticated)).then_some(())
    })
    .await;
}

/// Calls that any node answers take another way through the client of a cluster than those for the leader.
#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_a_cluster_sends_its_token_with_watches_and_stale_reads() {
    let secured = Secured::start().await;
    let token = secured.add_token("ada", &["--write", "a/"]).await;
    let connect = secured.credentials.connect_with_token(&token);
    let kv = ClusterKvClient::connecting([secured.machines.url(1)], move |url| connect(url));
    kv.try_put("a/1", "", 0, PATIENCE).await.unwrap();
    let mut reports = soon(kv.watcher().watch(vec![KeyRange::with_prefix("a/")], None, true, false)).await.unwrap();
    soon(reports.next()).await.unwrap().unwrap();
    soon(kv.stub().with(Consistency::Stale.into()).get("a/1")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_ends_with_its_token_and_not_before() {
    let secured = Secured::start().await;
    let kv = secured.kv("node-1");
    kv.try_put("begin", "", 0, PATIENCE).await.unwrap();
    let rpc = secured.rpc_with_token(2, &secured.add_token("ada", &["--read", "config/"]).await);
    // Unlike the stream of a stub, this one does not continue by itself.
    let arguments = json!({ "ranges": [{ "prefix": "config/" }], "initial": true });
    let mut plain = soon(rpc.stream::<_, Changes>("watch", &arguments)).await.unwrap();
    let stub = KvWatchStub::new(rpc.clone());
    let mut resuming = soon(stub.watch(vec![KeyRange::with_prefix("config/")], None, false, false)).await.unwrap();
    let nothing = json!({});
    let mut members = soon(rpc.stream::<_, serde_json::Value>("member.watch", &nothing)).await.unwrap();
    soon(members.next()).await.unwrap().unwrap();

    secured.add_token("grace", &["--read", "config/"]).await;
    kv.try_put("config/1", "", 0, PATIENCE).await.unwrap();
    soon(async { while plain.next().await.unwrap().unwrap().changes.is_empty() {} }).await;

    secured.credentials.token(&["remove", "ada"]).await;
    let ended = async {
        loop {
            if let Err(error) = resuming.next().await.unwrap() {
                break error;
            }
        }
    };
    assert_eq!(soon(ended).await.code(), Code::Unauthenticated);
    soon(async { while members.next().await.unwrap().is_ok() {} }).await;
}

/// Everything is replaced while clients write: first both authorities count, then everybody gets a certificate of the
/// new one, and then the old one goes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long load"]
async fn certificates_and_their_authority_are_renewed_under_load() {
    let mut secured = Secured { machines: Machines::secured(3).await, credentials: Credentials::create(3).await };
    for id in 1..=3 {
        // An election on a busy machine would fail calls that are not repeated.
        secured.start_node(id, &["--election-timeout", "2s"]).await;
    }
    secured.credentials.cert(&["client", "ada"]).await;
    let is_done = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let kv = secured.kv("ada");
            let is_done = is_done.clone();
            tokio::spawn(async move {
                let mut version = 0;
                while !is_done.load(Ordering::Relaxed) {
                    kv.try_put(&format!("writer-{writer}"), "x", version, PATIENCE).await.unwrap();
                    version += 1;
                }
                version
            })
        })
        .collect();

    // These clients repeat nothing, and two of the nodes forward their calls.
    secured.kv("ada").try_put("first", "x", 0, PATIENCE).await.unwrap();
    let is_renewed = Arc::new(AtomicBool::new(false));
    let tls = secured.credentials.tls(Some("ada"));
    let first_expiry = tls.expires();
    let plain_writers = [1, 2, 3].map(|id| {
        let client = RpcClient::builder(secured.machines.url(id)).http_client(tls.renewing_http_client()).websockets(1);
        tokio::spawn(write_until(is_renewed.clone(), KvStub::new(client.build()), format!("plain-{id}")))
    });

    let new = Credentials::create(3).await;
    new.cert(&["client", "ada", "--days", "30"]).await;
    let ca = secured.credentials.file("ca.pem");
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let new_ca = read(&new.file("ca.pem"));
    std::fs::write(&ca, format!("{}{new_ca}", read(&ca))).unwrap();
    in_use(&secured, 1).await;
    for name in ["node-1", "node-2", "node-3", "ada"] {
        for kind in ["pem", "key"] {
            let file = format!("{name}.{kind}");
            std::fs::copy(new.file(&file), secured.credentials.file(&file)).unwrap();
        }
    }
    in_use(&secured, 2).await;
    until(PATIENCE, "the new certificate of the client", async || (tls.expires() != first_expiry).then_some(())).await;
    // A call that is under way still uses the old certificates, and would end with their authority.
    for id in 1..=3 {
        let kv = secured.kv("ada");
        let key = format!("plain-{id}");
        let version = async || kv.try_get(&key, PATIENCE).await.map_or(0, |(_, version)| version);
        let before = version().await;
        until(PATIENCE, "a call on a new connection", async || (version().await >= before + 2).then_some(())).await;
    }
    std::fs::write(&ca, new_ca).unwrap();
    in_use(&secured, 3).await;
    is_renewed.store(true, Ordering::Relaxed);
    for writer in plain_writers {
        writer.await.unwrap();
    }

    // All connections to a node that has restarted are new.
    secured.machines.crash_and_restart(2).await;
    let kv = secured.kv("ada");
    kv.try_put("last", "x", 0, PATIENCE).await.unwrap();
    is_done.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.unwrap() > 0);
    }
}

async fn write_until(is_done: Arc<AtomicBool>, kv: KvStub, key: String) {
    for version in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        kv.put(key.as_str(), "x", version, None, None).await.unwrap();
    }
}

/// Waits until each node has taken new files this many times.
async fn in_use(secured: &Secured, times: usize) {
    for id in 1..=3 {
        until(PATIENCE, "the new files are in use", async || {
            let lines = secured.machines.process(id).lines();
            let taken = lines.iter().filter(|line| line.contains("the files for TLS have changed, and are in use"));
            (taken.count() >= times).then_some(())
        })
        .await;
    }
}
