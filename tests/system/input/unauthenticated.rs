//! What a node reads before it knows who is there: handshakes of TLS, and requests without a valid token. Whatever
//! comes, the node goes on, and strangers learn nothing.

use std::sync::Arc;

use fastrand::Rng;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::common::credentials::{Connect, Credentials, connector};
use crate::common::process::{ServerProcess, free_ports};
use crate::common::wait::soon;
use crate::input::raw_http::{damage, send_on};

/// The length of what precedes the contents of a TLS record: its type, a version and its length (RFC 8446, 5.1).
const RECORD_HEADER: usize = 5;
/// How many connections there are at the same time.
const AT_ONCE: usize = 20;
const KEY: &str = "orders/1";
const SECRET: &str = "a value that strangers must not see";

/// A node that knows callers by tokens, and stores [`SECRET`].
struct Target {
    node: ServerProcess,
    address: String,
    /// The address for health checks and metrics.
    monitoring: String,
    credentials: Credentials,
    token: String,
    connect: Connect,
}

impl Target {
    async fn start() -> Self {
        let credentials = Credentials::create(1).await;
        let token = credentials.token(&["add", "ada", "--write", "orders/"]).await;
        let data = credentials.file("data").into_os_string();
        let arguments = credentials.arguments(1).into_iter().chain(["--data".into(), data]);
        let monitoring = format!("127.0.0.1:{}", free_ports(1));
        let node = ServerProcess::start(arguments.chain(["--metrics-listen".into(), monitoring.clone().into()])).await;
        let address = node.url().trim_start_matches("https://").to_owned();
        let connect = credentials.connect_with_token(&token);
        let put = json!({ "key": KEY, "value": SECRET, "version": 0 });
        soon(connect(node.url()).try_call::<_, serde_json::Value>("put", &put)).await.unwrap();
        Self { node, address, monitoring, credentials, token, connect }
    }

    /// Does this many things, some at the same time. Then the node must have survived all of them, and still serve.
    async fn survives<F>(mut self, rounds: usize, mut act: impl FnMut() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        for _ in 0..rounds {
            let acts: JoinSet<()> = (0..AT_ONCE).map(|_| act()).collect();
            soon(acts.join_all()).await;
        }
        let client = (self.connect)(self.node.url());
        let get = json!({ "key": KEY });
        let found: serde_json::Value = soon(client.try_call("get", &get)).await.unwrap();
        assert_eq!(found["value"], SECRET);
        assert!(self.node.is_running());
        let panics: Vec<_> = self.node.lines().into_iter().filter(|line| line.contains("panicked")).collect();
        assert!(panics.is_empty(), "{panics:?}");
    }
}

fn random() -> Rng {
    let seed = crate::common::seed();
    println!("TRAITWIRE_TEST_SEED={seed}");
    Rng::with_seed(seed)
}

/// The first record that a client sends.
async fn client_hello(credentials: &Credentials) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let calling = tokio::spawn(credentials.tls(None).http_client().get(url).send());
    let (mut stream, _) = soon(listener.accept()).await.unwrap();
    let mut record = vec![0; RECORD_HEADER];
    soon(stream.read_exact(&mut record)).await.unwrap();
    let length = u16::from_be_bytes([record[3], record[4]]);
    record.resize(RECORD_HEADER + usize::from(length), 0);
    soon(stream.read_exact(&mut record[RECORD_HEADER..])).await.unwrap();
    calling.abort();
    record
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_handshakes_hurt_nobody() {
    const ROUNDS: usize = 100;
    let mut random = random();
    let target = Target::start().await;
    let hello = client_hello(&target.credentials).await;
    let address = target.address.clone();
    target
        .survives(ROUNDS, || {
            let mut bytes = hello.clone();
            let address = address.clone();
            damage(&mut random, &mut bytes);
            let cut = random.usize(0..=bytes.len());
            async move {
                let stream = TcpStream::connect(address).await.unwrap();
                send_on(stream, &[&bytes[..cut], &bytes[cut..]]).await;
            }
        })
        .await;
}

/// Requests whose token is damaged, and that may be damaged elsewhere too. None of them gets the value.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_tokens_open_nothing() {
    const ROUNDS: usize = 50;
    let mut random = random();
    let target = Target::start().await;
    let connector = connector(&target.credentials.file("ca.pem"));
    let address = target.address.clone();
    let token = target.token.clone();
    target
        .survives(ROUNDS, || {
            let request = damaged_request(&mut random, &token);
            let connector = connector.clone();
            let address = address.clone();
            async move {
                let reply = send_secured(&connector, &address, &request).await;
                assert!(!has_secret(&reply), "{}", String::from_utf8_lossy(&request));
            }
        })
        .await;
}

/// Requests for everything that is answered without a token, at both addresses of the node.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_pages_and_headers_open_nothing() {
    const ROUNDS: usize = 30;
    const PATHS: [&str; 6] = ["", "metrics", "readyz?verbose", "status", "_schema", "range?message=%7B%7D"];
    const HEADERS: [&str; 5] = [
        "accept: application/openmetrics-text; version=1.0.0, text/html;q=0.5",
        "origin: https://[::1]:7101\r\naccess-control-request-method: POST",
        "sec-fetch-site: cross-site\r\nsec-fetch-mode: navigate",
        "traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\nconnect-timeout-ms: 500",
        "upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==",
    ];
    let mut random = random();
    let target = Target::start().await;
    let ways_in = (connector(&target.credentials.file("ca.pem")), target.address.clone(), target.monitoring.clone());
    target
        .survives(ROUNDS, || {
            let method = random.choice(["GET /", "GET /", "HEAD /", "OPTIONS /"]).unwrap();
            let path = random.choice(PATHS).unwrap();
            let header = random.choice(HEADERS).unwrap();
            let mut parts = [format!("{method}{path}"), "127.0.0.1:7101".into(), header.into()].map(String::into_bytes);
            let damaged = random.usize(..parts.len());
            damage(&mut random, &mut parts[damaged]);
            let request = [&*parts[0], b" HTTP/1.1\r\nhost: ", &parts[1], b"\r\n", &parts[2], b"\r\n\r\n"].concat();
            let (connector, address, monitoring) = ways_in.clone();
            async move {
                let plain = send_on(TcpStream::connect(monitoring).await.unwrap(), &[&request]).await;
                let secured = send_secured(&connector, &address, &request).await;
                assert!(!has_secret(&plain) && !has_secret(&secured), "{}", String::from_utf8_lossy(&request));
            }
        })
        .await;
}

/// The certificate of a caller is encrypted, so damage to the bytes of a handshake never reaches its parser.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_certificates_open_nothing() {
    const ROUNDS: usize = 25;
    let mut random = random();
    let target = Target::start().await;
    let mut config = ClientConfig::clone(connector(&target.credentials.file("ca.pem")).config());
    let valid = CertificateDer::from_pem_file(target.credentials.file("node-1.pem")).unwrap().to_vec();
    let key = PrivateKeyDer::from_pem_file(target.credentials.file("node-1.key")).unwrap();
    let key = config.crypto_provider().key_provider.load_private_key(key).unwrap();
    let url = format!("{}/range", target.node.url());
    let mut gets_in = |certificate: Vec<u8>| {
        let own = CertifiedKey::new(vec![certificate.into()], Arc::clone(&key));
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
        config.resumption = Resumption::disabled();
        let client = reqwest::Client::builder().no_proxy().tls_backend_preconfigured(config.clone()).build().unwrap();
        let answer = client.post(&url).send();
        async move { answer.await.is_ok() }
    };
    assert!(soon(gets_in(valid.clone())).await);
    target
        .survives(ROUNDS, || {
            let mut certificate = valid.clone();
            while certificate == valid {
                damage(&mut random, &mut certificate);
            }
            let is_in = gets_in(certificate);
            async move { assert!(!is_in.await) }
        })
        .await;
}

fn has_secret(reply: &[u8]) -> bool {
    reply.windows(SECRET.len()).any(|part| part == SECRET.as_bytes())
}

async fn send_secured(connector: &TlsConnector, address: &str, request: &[u8]) -> Vec<u8> {
    let stream = TcpStream::connect(address).await.unwrap();
    let name = ServerName::from(stream.peer_addr().unwrap().ip());
    send_on(connector.connect(name, stream).await.unwrap(), &[request]).await
}

/// A request for the secret that does not contain this token as it is.
fn damaged_request(random: &mut Rng, token: &str) -> Vec<u8> {
    loop {
        let request = request(random, token);
        if !request.windows(token.len()).any(|part| part == token.as_bytes()) {
            return request;
        }
    }
}

fn request(random: &mut Rng, token: &str) -> Vec<u8> {
    let get = json!({ "key": KEY }).to_string();
    let call = json!({ "jsonrpc": "2.0", "method": "get", "params": { "key": KEY }, "id": 1 });
    let requests = [
        ("/get", get.clone()),
        ("/traitwire.kv.v1.Kv/Get", get),
        ("/range", json!({ "prefix": "" }).to_string()),
        ("/", call.to_string()),
        ("/", json!([call, call]).to_string()),
        ("/rsm.query", json!({ "question": { "get": { "key": KEY } } }).to_string()),
    ];
    let scheme = *random.choice(&["Bearer", "bearer", "Basic", "Bearer Bearer", ""]).unwrap();
    let mut secret = token.as_bytes().to_vec();
    damage(random, &mut secret);
    let (path, body) = random.choice(&requests).unwrap();
    let mut request = format!("POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: {scheme} ").into_bytes();
    request.extend(secret);
    request.extend(format!("\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes());
    if random.bool() {
        damage(random, &mut request);
    }
    request
}
