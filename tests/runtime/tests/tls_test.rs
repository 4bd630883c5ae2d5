//! TLS with certificates from files: which connections are accepted, and what happens when a file is replaced.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType, date_time_ymd,
};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use traitwire::{CallContext, ClientCertificate, Code, Executed, HttpServer, RpcClient, RpcResult, Tls, TlsFiles};

use crate::common::soon;

/// How long anything may take before a test fails instead of hanging.
const PATIENCE: Duration = Duration::from_secs(20);

/// How long a certificate is valid whose expiry a test waits for.
const SHORT_LIFE: Duration = Duration::from_secs(6);

#[traitwire::service]
trait Door: Send + Sync {
    /// Returns the first URI in the certificate of the caller.
    #[rpc(read_only)]
    async fn who(&self) -> RpcResult<Option<String>>;
}

struct Porter;

#[traitwire::service]
impl Door for Porter {
    async fn who(&self) -> RpcResult<Option<String>> {
        let certificate = CallContext::extension::<ClientCertificate>();
        Ok(certificate.and_then(|certificate| certificate.uris().first().cloned()))
    }
}

/// An authority, which signs certificates.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// A certificate and its key, for a server at 127.0.0.1 that is also the caller with this URI.
    fn sign(&self, uri: &str, change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
        let mut params = CertificateParams::default();
        params.subject_alt_names =
            vec![SanType::IpAddress([127, 0, 0, 1].into()), SanType::URI(uri.try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

/// A program with files of its own.
struct Program(TempDir);

impl Program {
    fn new(authority: &str, (certificate, key): &(String, String)) -> Self {
        let program = Self(tempfile::tempdir().unwrap());
        program.write("ca.pem", authority);
        program.write("own.pem", certificate);
        program.write("own.key", key);
        program
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn files(&self) -> TlsFiles {
        let file = |name| Some(self.path(name));
        TlsFiles {
            certificate: file("own.pem"),
            key: file("own.key"),
            authorities: file("ca.pem"),
            requires_certificates: true,
        }
    }

    async fn serve(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let listener = Tls::open(self.files()).unwrap().listener(listener).unwrap();
        tokio::spawn(HttpServer::new(DoorServer::new(Porter)).serve(listener, std::future::pending()));
        url
    }

    /// A client whose every call opens a connection.
    fn client(&self) -> reqwest::Client {
        Tls::open(self.files()).unwrap().http_client()
    }
}

async fn who(client: reqwest::Client, url: &str) -> RpcResult<Option<String>> {
    let door = DoorStub::new(RpcClient::builder(url).http_client(client).build());
    tokio::time::timeout(PATIENCE, door.who()).await.expect("an answer in time")
}

fn refused(answer: RpcResult<Option<String>>, case: &str) {
    let error = answer.expect_err(case);
    assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::No), "{case}: {error}");
}

#[tokio::test]
async fn only_valid_certificates_get_in() {
    let authority = Authority::new();
    let other = Authority::new();
    let valid = authority.sign("spiffe://test/client/ada", |_| {});
    let url = Program::new(&authority.pem, &authority.sign("spiffe://test/node/1", |_| {})).serve().await;
    let ada = Program::new(&authority.pem, &valid);
    assert_eq!(who(ada.client(), &url).await.unwrap().as_deref(), Some("spiffe://test/client/ada"));

    // Callers that the server refuses.
    let stranger = Program::new(&authority.pem, &other.sign("spiffe://test/client/eve", |_| {}));
    refused(who(stranger.client(), &url).await, "a certificate of another authority");
    let server_only = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    let server_only = Program::new(&authority.pem, &authority.sign("spiffe://test/node/2", server_only));
    refused(who(server_only.client(), &url).await, "a certificate for servers alone");
    let nobody = TlsFiles { certificate: None, key: None, requires_certificates: false, ..ada.files() };
    refused(who(Tls::open(nobody).unwrap().http_client(), &url).await, "no certificate");
    let plain = url.replace("https", "http");
    let error = who(reqwest::Client::new(), &plain).await.expect_err("no TLS");
    assert_eq!(error.executed(), Executed::No, "{error}");
    assert!(error.message().contains("use an https:// URL"), "{error}");

    // Servers that the caller refuses.
    refused(who(Program::new(&other.pem, &valid).client(), &url).await, "a server of another authority");
    refused(who(ada.client(), &url.replace("127.0.0.1", "localhost")).await, "a server with another name");
    refused(who(reqwest::Client::new(), &url).await, "an authority unknown to the system");
}

/// Callers that say nothing do not keep others out, however many there are.
#[tokio::test]
async fn slow_handshakes_hold_up_nobody() {
    let authority = Authority::new();
    let node = Program::new(&authority.pem, &authority.sign("spiffe://test/node/1", |_| {}));
    let url = node.serve().await;
    let address = url.trim_start_matches("https://");
    let mut silent = Vec::new();
    for number in 0..600 {
        let mut socket = TcpStream::connect(address).await.unwrap();
        if number % 2 == 0 {
            // The beginning of a handshake.
            socket.write_all(&[22, 3, 1]).await.unwrap();
        }
        silent.push(socket);
    }
    assert!(who(node.client(), &url).await.is_ok());
}

#[tokio::test]
async fn files_are_replaced_while_the_program_runs() {
    let old = Authority::new();
    let new = Authority::new();
    let node = Program::new(&old.pem, &old.sign("spiffe://test/node/1", |_| {}));
    let ada = Program::new(&old.pem, &old.sign("spiffe://test/client/ada", |_| {}));
    let url = node.serve().await;
    let client = ada.client();
    let call = async |expected: &str| {
        let asked = async {
            loop {
                // A new client has no open connection.
                match who(ada.client(), &url).await {
                    Ok(Some(found)) if found == expected => return,
                    _ => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        tokio::time::timeout(PATIENCE, asked).await.unwrap_or_else(|_| panic!("{expected} does not get in"));
    };
    call("spiffe://test/client/ada").await;

    // Something that cannot be used changes nothing.
    node.write("own.pem", "no certificate");
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    call("spiffe://test/client/ada").await;

    // First everybody trusts both authorities, then everybody gets a new certificate, then the old authority goes.
    let both = format!("{}{}", old.pem, new.pem);
    let renew = |program: &Program, uri: &str| {
        let (certificate, key) = new.sign(uri, |_| {});
        program.write("own.pem", &certificate);
        program.write("own.key", &key);
    };
    node.write("ca.pem", &both);
    ada.write("ca.pem", &both);
    renew(&node, "spiffe://test/node/1");
    renew(&ada, "spiffe://test/client/ada");
    call("spiffe://test/client/ada").await;
    node.write("ca.pem", &new.pem);
    ada.write("ca.pem", &new.pem);
    call("spiffe://test/client/ada").await;
    // The client from the beginning follows.
    let followed = async {
        while who(client.clone(), &url).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, followed).await.expect("the new files are in use");
    let late = Program::new(&both, &old.sign("spiffe://test/client/late", |_| {}));
    let gone = async {
        while who(late.client(), &url).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, gone).await.expect("the old authority no longer counts");
}

#[test]
fn files_that_cannot_be_used_are_named_with_the_reason() {
    let authority = Authority::new();
    let valid = authority.sign("spiffe://test/node/1", |_| {});
    let other_key = authority.sign("spiffe://test/node/1", |_| {}).1;
    let expired = authority.sign("spiffe://test/node/1", |params| params.not_after = date_time_ymd(2020, 1, 1));
    let early = authority.sign("spiffe://test/node/1", |params| params.not_before = date_time_ymd(2090, 1, 1));
    let never = authority.sign("spiffe://test/node/1", |params| {
        (params.not_before, params.not_after) = (date_time_ymd(2026, 1, 2), date_time_ymd(2026, 1, 1));
    });
    let check = |certificate: &str, key: &str, ca: &str, file: &str, reason: &str| {
        let program = Program::new(ca, &(certificate.to_owned(), key.to_owned()));
        let error = Tls::open(program.files()).unwrap_err().to_string();
        assert!(error.contains(file) && error.contains(reason), "{error}");
    };
    let certificate = &*valid.0;
    let key = &*valid.1;
    check(&expired.0, &expired.1, &authority.pem, "own.pem", "has expired");
    check(&early.0, &early.1, &authority.pem, "own.pem", "not valid yet");
    check(&never.0, &never.1, &authority.pem, "own.pem", "expires before it becomes valid");
    check("", key, &authority.pem, "own.pem", "no certificate");
    check(key, key, &authority.pem, "own.pem", "no certificate");
    check(certificate, "x", &authority.pem, "own.key", "no private key");
    check(certificate, &other_key, &authority.pem, "own.key", "not the key of the certificate");
    check(certificate, key, certificate.trim_end_matches("-----END CERTIFICATE-----\n"), "ca.pem", "cannot be used");
    check(certificate, key, "", "ca.pem", "no certificate");
    let open = |files: TlsFiles| Tls::open(files).unwrap_err().to_string();
    let program = Program::new(&authority.pem, &valid);
    assert!(open(TlsFiles { key: None, ..program.files() }).contains("needed together"));
    assert!(open(TlsFiles { authorities: None, ..program.files() }).contains("needs a CA"));
    let missing = Path::new("/nowhere/ca.pem");
    assert!(open(TlsFiles { authorities: Some(missing.into()), ..program.files() }).contains("/nowhere/ca.pem"));
}

/// A caller that loses the right to connect also loses its open connection, at the next request at the latest.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_connection_ends_when_its_certificate_is_no_longer_accepted() {
    let authority = Authority::new();
    let next = Authority::new();
    let node = Program::new(&authority.pem, &authority.sign("spiffe://test/node/1", |_| {}));
    let ada = Program::new(&authority.pem, &authority.sign("spiffe://test/client/ada", |_| {}));
    let url = node.serve().await;
    let client = ada.client();
    assert!(who(client.clone(), &url).await.is_ok());
    node.write("ca.pem", &next.pem);
    until_refused(&client, &url).await;
}

/// Calls until that fails, which may take as long as a certificate lives.
async fn until_refused(client: &reqwest::Client, url: &str) {
    let ended = async {
        while who(client.clone(), url).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(SHORT_LIFE + PATIENCE, ended).await.expect("the connection ends");
}

/// Lets a certificate expire soon.
fn expire_soon(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(1970, 1, 1) + std::time::UNIX_EPOCH.elapsed().unwrap() + SHORT_LIFE;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_is_shut_out_when_any_certificate_of_its_chain_expires() {
    let root = Authority::from_params(named("root", 1), None);
    let ending = |name: &str, parent| {
        let mut params = named(name, 2);
        expire_soon(&mut params);
        Authority::from_params(params, parent)
    };
    let department = ending("department", Some(&root));
    let old_root = ending("old", None);
    let node = Program::new(&format!("{}{}", root.pem, old_root.pem), &root.sign("spiffe://test/node/1", |_| {}));
    let url = node.serve().await;
    // The node cannot read its CAs again when one of them expires.
    std::fs::remove_file(node.path("ca.pem")).unwrap();

    let (certificate, key) = department.sign("spiffe://test/client/bob", |_| {});
    let callers = [
        root.sign("spiffe://test/client/ada", expire_soon),
        (certificate + &department.pem, key),
        old_root.sign("spiffe://test/client/cy", |_| {}),
    ];
    let clients = callers.map(|caller| Program::new(&root.pem, &caller).client());
    for client in &clients {
        assert!(who(client.clone(), &url).await.is_ok());
    }
    for client in &clients {
        until_refused(client, &url).await;
        assert!(who(client.clone(), &url).await.is_err(), "a new connection resumes the session");
    }
}

/// A certificate of an authority that another tool has made.
fn named(name: &str, serial: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    (params.is_ca, params.serial_number) = (IsCa::Ca(BasicConstraints::Unconstrained), Some(serial.into()));
    params
}

impl Authority {
    fn from_params(params: CertificateParams, parent: Option<&Self>) -> Self {
        let key = KeyPair::generate().unwrap();
        let signed = parent.map_or_else(|| params.self_signed(&key), |parent| params.signed_by(&key, &parent.issuer));
        Self { pem: signed.unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    fn list(&self, number: u64, serials: &[u64]) -> String {
        let revoked = |serial: &u64| rcgen::RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(3000, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

#[tokio::test]
async fn the_newest_list_counts_for_every_certificate_of_a_chain() {
    let root = Authority::from_params(named("root", 1), None);
    let department = Authority::from_params(named("department", 7), Some(&root));
    let (certificate, key) = department.sign("spiffe://test/client/ada", |_| {});
    let ada = Program::new(&root.pem, &(certificate + &department.pem, key));
    let before = root.list(9, &[]);
    let revoking = root.list(300, &[7]);
    for (lists, revoked) in [(before.clone(), 0), (format!("{before}{revoking}"), 1), (revoking + &before, 1)] {
        let server = Program::new(&format!("{}{lists}", root.pem), &root.sign("spiffe://test/node/1", |_| {}));
        assert_eq!(Tls::open(server.files()).unwrap().revoked_count(), revoked);
        assert_eq!(who(ada.client(), &server.serve().await).await.is_ok(), revoked == 0, "{lists}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_client_follows_a_new_authority_and_a_revocation() {
    let old = Authority::from_params(named("old", 1), None);
    let new = Authority::from_params(named("new", 2), None);
    let node = new.sign("spiffe://test/node/1", |params| params.serial_number = Some(7.into()));
    let url = Program::new(&format!("{}{}", old.pem, new.pem), &node).serve().await;
    let ada = Program::new(&old.pem, &old.sign("spiffe://test/client/ada", |_| {}));
    let http = Tls::open(ada.files()).unwrap().renewing_http_client();
    let door = DoorStub::new(RpcClient::builder(&url).http_client(http).build());
    let outcome_with = async |text: &str| {
        loop {
            let outcome = format!("{:?}", door.who().await);
            if outcome.contains(text) {
                return outcome;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    refused(door.who().await, "a server of the next authority");
    ada.write("ca.pem", &format!("{}{}", old.pem, new.pem));
    soon(outcome_with("client/ada")).await;
    ada.write("ca.pem", &format!("{}{}{}", old.pem, new.pem, new.list(1, &[7])));
    soon(outcome_with("the certificate of the server is revoked")).await;
    refused(door.who().await, "a revoked server");
}

#[tokio::test]
async fn the_dates_of_authorities_count() {
    let ending = |mut params: CertificateParams, year| {
        params.not_after = date_time_ymd(year, 1, 1);
        params
    };
    let root = Authority::from_params(named("root", 1), None);
    let expired = Authority::from_params(ending(named("old", 2), 2001), None);
    let own = root.sign("spiffe://test/node/1", |_| {});
    let server = Program::new(&format!("{}{}", expired.pem, root.pem), &own);
    let late = Program::new(&root.pem, &expired.sign("spiffe://test/client/ada", |_| {}));
    refused(who(late.client(), &server.serve().await).await, "a certificate of an expired root");
    let error = Tls::open(Program::new(&expired.pem, &own).files()).unwrap_err();
    assert!(error.to_string().contains("the CA has expired"), "{error}");

    let department = Authority::from_params(ending(named("department", 3), 2200), Some(&root));
    let (certificate, key) = department.sign("spiffe://test/node/1", |_| {});
    let chained = Program::new(&root.pem, &(certificate + &department.pem, key));
    assert_eq!(Tls::open(chained.files()).unwrap().expires(), Some(date_time_ymd(2200, 1, 1).into()));
}

#[test]
fn files_that_are_of_no_use_to_a_peer_are_refused_with_the_reason() {
    let authority = Authority::new();
    let client_only = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    };
    let (certificate, key) = authority.sign("spiffe://test/node/1", client_only);
    for (key, expected) in [
        (key.clone(), "for clients only"),
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "encrypted"),
        (key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1), "encrypted"),
    ] {
        let error = Tls::open_peer(Program::new(&authority.pem, &(certificate.clone(), key)).files()).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
