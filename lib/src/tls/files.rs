//! The PEM files of a program, and what TLS needs of them.

mod authorities;
mod reload;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use webpki::EndEntityCert;

pub(super) use self::authorities::expires;
use self::authorities::{Authorities, authorities, is_for_servers, problem};
use super::pem;
use crate::sync::RwLock;

/// The PEM files that a program uses for TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The program's certificate, followed by those of intermediate authorities. A server needs one.
    pub certificate: Option<PathBuf>,
    /// The private key of that certificate.
    pub key: Option<PathBuf>,
    /// The authorities whose certificates are accepted, and their lists of revoked ones. Without this file, a client
    /// accepts the authorities that the system trusts, and a server asks its callers for no certificate.
    pub authorities: Option<PathBuf>,
    /// Whether a server refuses callers without a certificate.
    pub requires_certificates: bool,
}

/// The certificates of a program, for its servers and its clients.
///
/// The files are read again when they change, so certificates, keys and authorities can be renewed without a restart.
/// If the new files cannot be used, the old certificates stay in use, and the log says why. Open connections stay open,
/// except those of callers whose certificates are no longer accepted.
///
/// ```no_run
/// use std::path::PathBuf;
///
/// use traitwire::{HttpServer, RpcClient, RpcResult, Tls, TlsFiles};
///
/// #[traitwire::service]
/// trait Clock: Send + Sync {
///     #[rpc(read_only)]
///     async fn now(&self) -> RpcResult<u64>;
/// }
///
/// struct Fixed;
///
/// #[traitwire::service]
/// impl Clock for Fixed {
///     async fn now(&self) -> RpcResult<u64> {
///         Ok(12)
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let [certificate, key, authorities] = ["node.pem", "node.key", "ca.pem"].map(|name| Some(PathBuf::from(name)));
/// let tls = Tls::open(TlsFiles { certificate, key, authorities, requires_certificates: true })?;
///
/// let listener = tls.listener(tokio::net::TcpListener::bind("0.0.0.0:7101").await?)?;
/// tokio::spawn(HttpServer::new(ClockServer::new(Fixed)).serve(listener, std::future::pending()));
///
/// let client = RpcClient::builder("https://node-1.example:7101").http_client(tls.renewing_http_client()).build();
/// assert_eq!(ClockStub::new(client).now().await?, 12);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

struct Shared {
    files: TlsFiles,
    purpose: Purpose,
    current: RwLock<Arc<Certificates>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Any,
    /// See [`Tls::open_peer`].
    Peer,
}

/// Why TLS cannot be used with certain files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// A file does not have the expected content.
    #[error("{} contains no {what} in PEM format", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
        /// What it should contain.
        what: &'static str,
    },
    /// A certificate or a key cannot be used, or they do not belong together.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The thread that looks for new files cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// A required file was not given.
    #[error("{0}")]
    Incomplete(&'static str),
}

/// The contents of the files.
#[derive(Clone, Default, PartialEq, Eq)]
struct Contents {
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    authorities: Option<Vec<u8>>,
}

/// What one version of the files contains.
pub(super) struct Certificates {
    pub(super) own: Option<Arc<CertifiedKey>>,
    /// Checks the certificates of servers. `None` if the system decides about them.
    pub(super) verifier: Option<Arc<WebPkiServerVerifier>>,
    /// The settings of a server, if there is a certificate for one, and what checks the certificates of its callers.
    pub(super) server: Option<Arc<ServerConfig>>,
    pub(super) callers: Option<Arc<dyn ClientCertVerifier>>,
    expires: Option<UnixTime>,
    /// When the first of the authorities expires.
    authorities_expire: Option<UnixTime>,
    /// When the first of those that are still trusted expires.
    trusted_until: Option<UnixTime>,
    /// The numbers of trusted authorities and of revoked certificates.
    counts: (usize, usize),
}

/// The URIs of the subject of a certificate.
pub(super) fn uris(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = EndEntityCert::try_from(certificate);
    parsed.map(|parsed| parsed.valid_uri_names().map(str::to_owned).collect()).unwrap_or_default()
}

/// The implementation of all cryptography. It is named everywhere, because a program may contain several.
pub(super) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// If a file cannot be used or a certificate has expired. The error names the file.
    pub fn open(files: TlsFiles) -> Result<Self, TlsError> {
        Self::open_for(Purpose::Any, files)
    }

    /// Reads the files of a program whose peers have the same authorities, such as a node of a cluster. A certificate
    /// that the peers would refuse is not taken into use, neither now nor when the files change.
    ///
    /// # Errors
    /// As for [`Tls::open`], and if the authorities do not accept the certificate.
    pub fn open_peer(files: TlsFiles) -> Result<Self, TlsError> {
        Self::open_for(Purpose::Peer, files)
    }

    fn open_for(purpose: Purpose, files: TlsFiles) -> Result<Self, TlsError> {
        let seen = Contents::read(&files)?;
        let current = Certificates::new(&files, &seen)?;
        if purpose == Purpose::Peer {
            current.check_own(&files)?;
        }
        let shared = Arc::new(Shared { files, purpose, current: RwLock::new(Arc::new(current)) });
        let watched = Arc::downgrade(&shared);
        // Reading may block, even for long if the disk hangs, and no task may wait for that.
        let thread = std::thread::Builder::new().name("certificates".to_owned());
        thread.spawn(move || reload::watch(&watched, seen)).map_err(TlsError::Thread)?;
        Ok(Self(shared))
    }

    /// The URIs with which the certificate names this program.
    pub fn uris(&self) -> Vec<String> {
        self.current().uris()
    }

    /// When the certificate of this program expires, or one of its intermediate authorities if that is sooner.
    pub fn expires(&self) -> Option<SystemTime> {
        self.current().expires.map(system_time)
    }

    /// When the first of the accepted authorities expires.
    pub fn authorities_expire(&self) -> Option<SystemTime> {
        self.current().authorities_expire.map(system_time)
    }

    /// How many authorities are trusted.
    pub fn authority_count(&self) -> usize {
        self.current().counts.0
    }

    /// How many certificates the lists of the authorities revoke.
    pub fn revoked_count(&self) -> usize {
        self.current().counts.1
    }

    /// What the files contain now, or the last version that could be used.
    pub(super) fn current(&self) -> Arc<Certificates> {
        Arc::clone(&self.0.current.read())
    }
}

fn system_time(time: UnixTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs())
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.0.files).finish()
    }
}

impl Contents {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let read = |path: &Option<PathBuf>| {
            let path = path.as_ref();
            path.map(|path| std::fs::read(path).map_err(|error| TlsError::Read { path: path.clone(), error }))
                .transpose()
        };
        let TlsFiles { certificate, key, authorities, requires_certificates: _ } = files;
        Ok(Self { certificate: read(certificate)?, key: read(key)?, authorities: read(authorities)? })
    }
}

impl Certificates {
    fn new(files: &TlsFiles, contents: &Contents) -> Result<Self, TlsError> {
        let (mut own, mut first_end) = (None, None);
        match (part(&files.certificate, &contents.certificate), part(&files.key, &contents.key)) {
            (Some(certificate), Some(key)) => {
                let chain = certificates(certificate)?;
                check_validity(certificate.0, &chain[0])?;
                first_end = chain.iter().filter_map(expires).min();
                own = Some(Arc::new(certified_key(chain, key)?));
            }
            (None, None) => {}
            _ => return Err(TlsError::Incomplete("a certificate and its key are needed together")),
        }
        let roots = part(&files.authorities, &contents.authorities).map(authorities).transpose()?;
        let authorities_expire = roots.as_ref().and_then(|roots| roots.expire);
        let trusted_until = roots.as_ref().and_then(|roots| roots.trusted_until);
        let counts = roots.as_ref().map_or((0, 0), |roots| (roots.roots.len(), roots.revoked_count));
        let verifier = roots.as_ref().map(|Authorities { path, roots, revoked, .. }| {
            let verifier = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider())
                .with_crls(revoked.iter().cloned())
                .allow_unknown_revocation_status();
            verifier.build().map_err(|error| unusable(path, &error))
        });
        let (mut server, mut callers) = (None, None);
        if let Some(own) = own.clone() {
            let verifier = caller_verifier(roots, files.requires_certificates)?;
            server = Some(server_config(own, Arc::clone(&verifier)));
            callers = Some(verifier);
        }
        Ok(Self {
            own,
            verifier: verifier.transpose()?,
            server,
            callers,
            expires: first_end,
            authorities_expire,
            trusted_until,
            counts,
        })
    }

    fn uris(&self) -> Vec<String> {
        self.chain().first().map(uris).unwrap_or_default()
    }

    fn chain(&self) -> &[CertificateDer<'static>] {
        self.own.as_ref().map_or(&[], |own| &own.cert)
    }

    /// Checks the program's certificate as that of a caller.
    fn check_own(&self, files: &TlsFiles) -> Result<(), TlsError> {
        let (Some(path), Some(authorities), Some(verifier), [own, intermediates @ ..]) =
            (&files.certificate, &files.authorities, &self.callers, self.chain())
        else {
            return Err(TlsError::Incomplete("a peer needs a certificate, its key and a CA"));
        };
        let refused = |error| unusable(path, &format!("{} does not accept it ({error})", authorities.display()));
        verifier.verify_client_cert(own, intermediates, UnixTime::now()).map_err(refused)?;
        if is_for_servers(own) {
            Ok(())
        } else {
            Err(unusable(path, &"it is for clients only, so nobody could call this server"))
        }
    }
}

/// A file with its content.
type File<'a> = (&'a Path, &'a [u8]);

fn part<'a>(path: &'a Option<PathBuf>, content: &'a Option<Vec<u8>>) -> Option<File<'a>> {
    path.as_deref().zip(content.as_deref())
}

fn unusable(path: &Path, reason: &dyn fmt::Display) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), reason: reason.to_string() }
}

/// All blocks of one kind in a file.
fn all<T: PemObject>((path, content): File<'_>) -> Result<Vec<T>, TlsError> {
    let blocks = pem::blocks(content).map_err(|error| unusable(path, &error))?;
    Ok(blocks.iter().filter_map(pem::Block::parse).collect())
}

/// The certificates in a file, of which there is at least one.
fn certificates(file: File<'_>) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = all(file)?;
    if found.is_empty() {
        return Err(TlsError::Missing { path: file.0.to_owned(), what: "certificate" });
    }
    Ok(found)
}

fn certified_key(chain: Vec<CertificateDer<'static>>, file: File<'_>) -> Result<CertifiedKey, TlsError> {
    let (path, key) = (file.0, all::<PrivateKeyDer<'static>>(file)?.into_iter().next());
    let key = key.ok_or_else(|| match String::from_utf8_lossy(file.1).contains("BEGIN ENCRYPTED") {
        true => unusable(path, &"the key is encrypted: write it without a password, with `openssl pkey`"),
        false => TlsError::Missing { path: path.to_owned(), what: "private key" },
    })?;
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => unusable(path, &"it is not the key of the certificate"),
        error => unusable(path, &error),
    })
}

/// Fails if a certificate has expired, or is not valid yet.
fn check_validity(path: &Path, certificate: &CertificateDer<'_>) -> Result<(), TlsError> {
    let parsed = EndEntityCert::try_from(certificate).map_err(|error| unusable(path, &error))?;
    match problem(&parsed, UnixTime::now()) {
        Some(webpki::Error::CertExpired { .. }) => return Err(unusable(path, &"the certificate has expired")),
        Some(webpki::Error::InvalidCertValidity) => {
            return Err(unusable(path, &"the certificate expires before it becomes valid"));
        }
        Some(webpki::Error::CertNotValidYet { .. }) => {
            return Err(unusable(path, &"the certificate is not valid yet: check the clock"));
        }
        _ => {}
    }
    Ok(())
}

/// What checks the certificates of a server's callers.
fn caller_verifier(
    authorities: Option<Authorities<'_>>,
    requires_certificates: bool,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    match authorities {
        Some(Authorities { path, roots, revoked, .. }) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
                .with_crls(revoked)
                .allow_unknown_revocation_status();
            let verifier = if requires_certificates { verifier } else { verifier.allow_unauthenticated() };
            verifier.build().map_err(|error| unusable(path, &error))
        }
        None if requires_certificates => {
            Err(TlsError::Incomplete("to check the certificates of callers, a server needs a CA"))
        }
        None => Ok(WebPkiClientVerifier::no_client_auth()),
    }
}

fn server_config(own: Arc<CertifiedKey>, callers: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider has cipher suites for all versions").with_client_cert_verifier(callers);
    let mut config = builder.with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(own)));
    let http2 = cfg!(feature = "grpc").then(|| b"h2".to_vec());
    config.alpn_protocols = http2.into_iter().chain([b"http/1.1".to_vec()]).collect();
    Arc::new(config)
}
