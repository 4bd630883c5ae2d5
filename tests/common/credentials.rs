//! The certificates and tokens of a test's cluster, made by the commands that operators use.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use tempfile::TempDir;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use traitwire::http::{HeaderValue, header};
use traitwire::{RpcClient, Tls, TlsFiles};
use traitwire_raft::client::ClusterTransport;

use super::process::new_command;
use super::wait::{PATIENCE, within};

/// Makes clients for URLs.
pub(crate) type Connect = Arc<dyn Fn(&str) -> RpcClient + Send + Sync>;

/// A folder with an authority, what it has signed, and a file of tokens.
pub(crate) struct Credentials {
    folder: TempDir,
}

/// Opens raw connections to nodes whose certificates this authority has signed.
pub(crate) fn connector(authority: &Path) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority).expect("the file has a certificate")).expect("it is valid");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().expect("the provider supports them");
    Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into()
}

/// Runs `traitwire` with a file or a folder as the last argument, and returns what it prints.
async fn traitwire(arguments: &[&str], path: &Path) -> String {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(arguments).arg(path).kill_on_drop(true);
    let Output { status, stdout, stderr } = within(PATIENCE, "a command", command.output()).await.unwrap();
    assert!(status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

impl Credentials {
    /// An authority with certificates for nodes 1 to `nodes`, and no tokens.
    pub(crate) async fn create(nodes: u64) -> Self {
        let credentials = Self { folder: tempfile::tempdir().unwrap() };
        std::fs::write(credentials.tokens(), r#"{"tokens":[]}"#).unwrap();
        credentials.cert(&["ca"]).await;
        for id in 1..=nodes {
            credentials.cert(&["node", &id.to_string(), "--host", "127.0.0.1"]).await;
        }
        credentials
    }

    /// Runs `traitwire cert`.
    pub(crate) async fn cert(&self, arguments: &[&str]) {
        traitwire(&[&["cert"], arguments, &["--dir"]].concat(), self.folder.path()).await;
    }

    /// Runs `traitwire token`, and returns what it prints.
    pub(crate) async fn token(&self, arguments: &[&str]) -> String {
        let printed = traitwire(&[&["token"], arguments, &["--file"]].concat(), &self.tokens()).await;
        printed.trim().to_owned()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn tokens(&self) -> PathBuf {
        self.file("tokens.json")
    }

    /// What `serve` needs to know of these files.
    pub(crate) fn arguments(&self, node: u64) -> Vec<OsString> {
        let files = [
            ("--ca", "ca.pem".to_owned()),
            ("--cert", format!("node-{node}.pem")),
            ("--key", format!("node-{node}.key")),
            ("--tokens", "tokens.json".to_owned()),
        ];
        files.into_iter().flat_map(|(option, name)| [option.into(), self.file(&name).into()]).collect()
    }

    /// What the caller with the certificate of this name needs, or one without a certificate.
    pub(crate) fn tls(&self, name: Option<&str>) -> Tls {
        self.tls_trusting(name, self.file("ca.pem"))
    }

    /// The same with another file of authorities.
    pub(crate) fn tls_trusting(&self, name: Option<&str>, authorities: PathBuf) -> Tls {
        let file = |kind: &str| name.map(|name| self.file(&format!("{name}.{kind}")));
        let (certificate, key, authorities) = (file("pem"), file("key"), Some(authorities));
        Tls::open(TlsFiles { certificate, key, authorities, requires_certificates: false }).unwrap()
    }

    /// Clients that name themselves by a token, and have no certificate. Each has connections of its own.
    pub(crate) fn connect_with_token(&self, token: &str) -> Connect {
        let tls = self.tls(None);
        let token = HeaderValue::try_from(format!("Bearer {token}")).unwrap();
        Arc::new(move |url: &str| {
            let client = ClusterTransport::node_client(url).http_client(tls.http_client());
            client.header(header::AUTHORIZATION, token.clone()).build()
        })
    }
}
