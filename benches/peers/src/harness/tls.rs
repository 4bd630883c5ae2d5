//! Certificates for the nodes of a cluster and for one client.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// The files, and the settings of a client that has read them.
pub struct Certificates {
    directory: PathBuf,
    client: Arc<ClientConfig>,
}

impl Certificates {
    /// Lets `program` write the files into a directory.
    pub fn create(program: &Path, directory: &Path, nodes: usize) -> Result<Self> {
        let of_nodes = (1..=nodes).map(|id| format!("node {id} --host 127.0.0.1"));
        for words in ["ca".to_owned(), "client bench".to_owned()].into_iter().chain(of_nodes) {
            let output =
                Command::new(program).arg("cert").args(words.split(' ')).arg("--dir").arg(directory).output()?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(directory.join("ca.pem"))?)?;
        let certificate = CertificateDer::from_pem_file(directory.join("bench.pem"))?;
        let key = PrivateKeyDer::from_pem_file(directory.join("bench.key"))?;
        let mut client = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)?;
        client.resumption = Resumption::disabled();
        Ok(Self { directory: directory.to_owned(), client: Arc::new(client) })
    }

    /// The options of `serve` for a node.
    pub fn options(&self, id: u64) -> [String; 3] {
        let directory = self.directory.display();
        [
            format!("--ca={directory}/ca.pem"),
            format!("--cert={directory}/node-{id}.pem"),
            format!("--key={directory}/node-{id}.key"),
        ]
    }

    /// An HTTP client with the client's certificate.
    pub fn http_client(&self) -> Result<reqwest::Client> {
        Ok(reqwest::Client::builder()
            .no_proxy()
            .tls_backend_preconfigured(ClientConfig::clone(&self.client))
            .build()?)
    }

    /// Makes a full handshake.
    pub async fn connect(&self, socket: TcpStream) -> Result<TlsStream<TcpStream>> {
        Ok(TlsConnector::from(self.client.clone()).connect(socket.peer_addr()?.ip().into(), socket).await?)
    }
}
