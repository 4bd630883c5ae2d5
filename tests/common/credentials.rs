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

/// A directory with a certificate authority (CA), the certificates that it has signed, and a file of bearer tokens.
pub(crate) struct Credentials {
    directory: TempDir,
}

/// Opens raw connections to nodes whose certificates the CA in this file has signed.
pub(crate) fn connector(ca_file: &Path) -> TlsConnector {
    let certificate = CertificateDer::from_pem_file(ca_file).expect("the file has a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(certificate).expect("the certificate is valid");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
}

/// Runs `traitwire` with a file or a directory as the last argument, and returns what it prints.
async fn traitwire(arguments: &[&str], path: &Path) -> String {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(arguments).arg(path).kill_on_drop(true);
    let Output { status, stdout, stderr } = within(PATIENCE, "a command", command.output()).await.unwrap();
    assert!(status.success(), "{arguments:?} must succeed: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

impl Credentials {
    /// A CA with certificates for nodes 1 to `nodes`, and no tokens.
    pub(crate) async fn create(nodes: u64) -> Self {
        let credentials = Self { directory: tempfile::tempdir().unwrap() };
        std::fs::write(credentials.tokens(), r#"{"tokens":[]}"#).unwrap();
        credentials.cert(&["ca"]).await;
        for id in 1..=nodes {
            credentials.cert(&["node", &id.to_string(), "--host", "127.0.0.1"]).await;
        }
        credentials
    }

    /// Runs `traitwire cert`.
    pub(crate) async fn cert(&self, arguments: &[&str]) {
        let arguments = [&["cert"], arguments, &["--dir"]].concat();
        traitwire(&arguments, self.directory.path()).await;
    }

    /// Runs `traitwire token`, and returns what it prints.
    pub(crate) async fn token(&self, arguments: &[&str]) -> String {
        let arguments = [&["token"], arguments, &["--file"]].concat();
        let printed = traitwire(&arguments, &self.tokens()).await;
        printed.trim().to_owned()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn tokens(&self) -> PathBuf {
        self.file("tokens.json")
    }

    /// The arguments that give these files to `serve`.
    pub(crate) fn arguments(&self, node: u64) -> Vec<OsString> {
        let files = [
            ("--ca", self.file("ca.pem")),
            ("--cert", self.file(&format!("node-{node}.pem"))),
            ("--key", self.file(&format!("node-{node}.key"))),
            ("--tokens", self.tokens()),
        ];
        let mut arguments = Vec::new();
        for (option, path) in files {
            arguments.push(OsString::from(option));
            arguments.push(path.into_os_string());
        }
        arguments
    }

    /// The TLS settings of the caller with the certificate of this name, or of one without a certificate.
    pub(crate) fn tls(&self, name: Option<&str>) -> Tls {
        self.tls_trusting(name, self.file("ca.pem"))
    }

    /// Like [`Self::tls`], with another file of CA certificates.
    pub(crate) fn tls_trusting(&self, name: Option<&str>, authorities: PathBuf) -> Tls {
        let files = TlsFiles {
            certificate: name.map(|name| self.file(&format!("{name}.pem"))),
            key: name.map(|name| self.file(&format!("{name}.key"))),
            authorities: Some(authorities),
            requires_certificates: false,
        };
        Tls::open(files).unwrap()
    }

    /// Clients that authenticate with a bearer token, and have no certificate. Each has connections of its own.
    pub(crate) fn connect_with_token(&self, token: &str) -> Connect {
        let tls = self.tls(None);
        let token = HeaderValue::try_from(format!("Bearer {token}")).unwrap();
        Arc::new(move |url: &str| {
            let client = ClusterTransport::node_client(url).http_client(tls.http_client());
            client.header(header::AUTHORIZATION, token.clone()).build()
        })
    }
}
