//! The PEM files of an application, and what TLS needs of them.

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

/// The PEM files that an application uses for TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The application's certificate, followed by those of intermediate certificate authorities (CAs).
    /// A server needs one.
    pub certificate: Option<PathBuf>,
    /// The private key of that certificate.
    pub key: Option<PathBuf>,
    /// The CAs whose certificates are accepted, and their lists of revoked ones. Without this file, a client
    /// accepts the CAs that the system trusts, and a server asks its callers for no certificate.
    pub authorities: Option<PathBuf>,
    /// Whether a server refuses callers without a certificate.
    pub requires_certificates: bool,
}

/// The certificates of an application, for its servers and its clients.
///
/// The files are read again when they change, so certificates, keys and CAs can be renewed without a restart.
/// If the new files cannot be used, the old certificates stay in use, and the log and [`Tls::reload_error`] say why.
/// Open connections stay open, except those of callers whose certificates are no longer accepted.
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
/// let tls = Tls::open(TlsFiles {
///     certificate: Some(PathBuf::from("node.pem")),
///     key: Some(PathBuf::from("node.key")),
///     authorities: Some(PathBuf::from("ca.pem")),
///     requires_certificates: true,
/// })?;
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
    /// Why `current` is not what the files contain.
    reload_error: RwLock<Option<String>>,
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
    /// The thread that looks for new files, or the one for handshakes, cannot be started.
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
    /// The application's chain of certificates, its own first, with its private key.
    pub(super) own: Option<Arc<CertifiedKey>>,
    /// Checks the certificates of servers. `None` if the system decides about them.
    pub(super) verifier: Option<Arc<WebPkiServerVerifier>>,
    /// The settings of a server. `None` without a certificate.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// Checks the certificates of that server's callers.
    pub(super) callers: Option<Arc<dyn ClientCertVerifier>>,
    /// The earliest expiry in the application's whole chain: of its own certificate, or of an intermediate CA.
    expires: Option<UnixTime>,
    /// The earliest expiry among all CAs in the file. It may have passed.
    authorities_expire: Option<UnixTime>,
    /// The earliest expiry among the CAs that were still valid when the file was loaded.
    trusted_until: Option<UnixTime>,
    /// How many CAs are trusted.
    authority_count: usize,
    /// How many certificates they have revoked.
    revoked_count: usize,
}

/// The URIs of the subject of a certificate.
pub(super) fn uris(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = EndEntityCert::try_from(certificate);
    parsed.map(|parsed| parsed.valid_uri_names().map(str::to_owned).collect()).unwrap_or_default()
}

/// The implementation of all cryptography. It is named everywhere, because an application may contain several.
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

    /// Reads the files of an application whose peers have the same CAs, such as a node of a cluster. A certificate
    /// that the peers would refuse is not taken into use, neither now nor when the files change.
    ///
    /// # Errors
    /// As for [`Tls::open`], and if the CAs do not accept the certificate.
    pub fn open_peer(files: TlsFiles) -> Result<Self, TlsError> {
        Self::open_for(Purpose::Peer, files)
    }

    /// Reads and checks the files, and starts the thread that reloads them. That thread ends after the last clone of
    /// the result is dropped. A peer both calls and serves others with the same CAs, so for `Purpose::Peer` the CAs
    /// must accept its certificate in both roles.
    fn open_for(purpose: Purpose, files: TlsFiles) -> Result<Self, TlsError> {
        let seen = Contents::read(&files)?;
        let current = Certificates::new(&files, &seen)?;
        if purpose == Purpose::Peer {
            current.check_own(&files)?;
        }
        let current = RwLock::new(Arc::new(current));
        let shared = Arc::new(Shared { files, purpose, current, reload_error: RwLock::new(None) });
        let watched = Arc::downgrade(&shared);
        // Reading may block, even for long if the disk hangs, and no task may wait for that.
        let thread = std::thread::Builder::new().name("certificates".to_owned());
        thread.spawn(move || reload::watch(&watched, seen)).map_err(TlsError::Thread)?;
        Ok(Self(shared))
    }

    /// The URIs with which the certificate names this application.
    pub fn uris(&self) -> Vec<String> {
        self.current().uris()
    }

    /// When the certificate of this application expires, or one of its intermediate CAs if that is sooner.
    pub fn expires(&self) -> Option<SystemTime> {
        self.current().expires.map(system_time)
    }

    /// The earliest expiry among the CAs in the file. It may have passed: that CA is then no longer trusted.
    pub fn authorities_expire(&self) -> Option<SystemTime> {
        self.current().authorities_expire.map(system_time)
    }

    /// How many CAs are trusted.
    pub fn authority_count(&self) -> usize {
        self.current().authority_count
    }

    /// How many certificates the lists of the CAs revoke.
    pub fn revoked_count(&self) -> usize {
        self.current().revoked_count
    }

    /// Why the files, as they are now, cannot be used. Earlier certificates are in use then, a new revocation has no
    /// effect, and the next start may fail. `None` while all is well.
    pub fn reload_error(&self) -> Option<String> {
        self.0.reload_error.read().clone()
    }

    /// Checks that peers with the same CAs still accept this certificate. A new revocation list may name it.
    ///
    /// # Errors
    /// If they do not.
    #[doc(hidden)]
    pub fn check_as_peer(&self) -> Result<(), TlsError> {
        self.current().check_own(&self.0.files)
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
            let Some(path) = path else { return Ok(None) };
            match std::fs::read(path) {
                Ok(content) => Ok(Some(content)),
                Err(error) => Err(TlsError::Read { path: path.clone(), error }),
            }
        };
        let TlsFiles { certificate, key, authorities, requires_certificates: _ } = files;
        Ok(Self { certificate: read(certificate)?, key: read(key)?, authorities: read(authorities)? })
    }
}

impl Certificates {
    /// Parses and checks the `contents` of the files, and builds the TLS settings from them. The parts whose files were
    /// not given stay empty.
    fn new(files: &TlsFiles, contents: &Contents) -> Result<Self, TlsError> {
        let own = own_certificate(files, contents)?;
        // `own.cert` is the whole chain.
        let chain_expires = own.as_ref().and_then(|own| own.cert.iter().filter_map(expires).min());
        let mut new = Self {
            own,
            verifier: None,
            server: None,
            callers: None,
            expires: chain_expires,
            authorities_expire: None,
            trusted_until: None,
            authority_count: 0,
            revoked_count: 0,
        };
        // This parses the file of CAs and revocation lists, if there is one, and leaves out expired CAs.
        let authorities = File::given(&files.authorities, &contents.authorities).map(authorities).transpose()?;
        // Only an application with a certificate of its own can be a server.
        if let Some(own) = &new.own {
            let callers = caller_verifier(authorities.as_ref(), files)?;
            new.server = Some(server_config(Arc::clone(own), Arc::clone(&callers)));
            new.callers = Some(callers);
        }
        if let Some(authorities) = &authorities {
            new.verifier = Some(server_verifier(authorities)?);
            new.authorities_expire = authorities.expire;
            new.trusted_until = authorities.trusted_until;
            new.authority_count = authorities.roots.len();
            new.revoked_count = authorities.revoked_count;
        }
        Ok(new)
    }

    fn uris(&self) -> Vec<String> {
        self.chain().first().map(uris).unwrap_or_default()
    }

    fn chain(&self) -> &[CertificateDer<'static>] {
        self.own.as_ref().map_or(&[], |own| &own.cert)
    }

    /// Checks that peers with the same CAs would accept this certificate, both from a caller and from a server.
    fn check_own(&self, files: &TlsFiles) -> Result<(), TlsError> {
        let incomplete = || TlsError::Incomplete("a peer needs a certificate, its key and a CA");
        let path = files.certificate.as_ref().ok_or_else(incomplete)?;
        let authorities = files.authorities.as_ref().ok_or_else(incomplete)?;
        let verifier = self.callers.as_ref().ok_or_else(incomplete)?;
        let (own, intermediates) = self.chain().split_first().ok_or_else(incomplete)?;
        let refused = |error| unusable(path, &format!("{} does not accept it ({error})", authorities.display()));
        verifier.verify_client_cert(own, intermediates, UnixTime::now()).map_err(refused)?;
        // The chain is accepted, so for a server only the certificate's extended key usage is left to check.
        if is_for_servers(own) {
            Ok(())
        } else {
            Err(unusable(path, &"it is for clients only, so nobody could call this server"))
        }
    }
}

/// A file with its content.
#[derive(Clone, Copy)]
struct File<'a> {
    path: &'a Path,
    content: &'a [u8],
}

impl<'a> File<'a> {
    /// `None` if the file was not given.
    fn given(path: &'a Option<PathBuf>, content: &'a Option<Vec<u8>>) -> Option<Self> {
        Some(Self { path: path.as_deref()?, content: content.as_deref()? })
    }
}

/// The application's chain of certificates with its key. `None` if neither file was given.
fn own_certificate(files: &TlsFiles, contents: &Contents) -> Result<Option<Arc<CertifiedKey>>, TlsError> {
    let certificate = File::given(&files.certificate, &contents.certificate);
    let key = File::given(&files.key, &contents.key);
    match (certificate, key) {
        (Some(certificate), Some(key)) => {
            let chain = certificates(certificate)?;
            check_validity(certificate.path, &chain[0])?;
            Ok(Some(Arc::new(certified_key(chain, key)?)))
        }
        (None, None) => Ok(None),
        _ => Err(TlsError::Incomplete("a certificate and its key are needed together")),
    }
}

fn unusable(path: &Path, reason: &dyn fmt::Display) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), reason: reason.to_string() }
}

/// All blocks of one kind in a file.
fn all<T: PemObject>(File { path, content }: File<'_>) -> Result<Vec<T>, TlsError> {
    let blocks = pem::blocks(content).map_err(|error| unusable(path, &error))?;
    Ok(blocks.iter().filter_map(pem::Block::parse).collect())
}

/// The certificates in a file, of which there is at least one.
fn certificates(file: File<'_>) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = all(file)?;
    if found.is_empty() {
        return Err(TlsError::Missing { path: file.path.to_owned(), what: "certificate" });
    }
    Ok(found)
}

/// Joins a chain with the first private key in `file`.
fn certified_key(chain: Vec<CertificateDer<'static>>, file: File<'_>) -> Result<CertifiedKey, TlsError> {
    let path = file.path;
    let Some(key) = all::<PrivateKeyDer<'static>>(file)?.into_iter().next() else {
        if pem::blocks(file.content).is_ok_and(|blocks| blocks.iter().any(pem::Block::is_encrypted_key)) {
            return Err(unusable(path, &"the key is encrypted: write it without a password, with `openssl pkey`"));
        }
        return Err(TlsError::Missing { path: path.to_owned(), what: "private key" });
    };
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => unusable(path, &"it is not the key of the certificate"),
        error => unusable(path, &error),
    })
}

/// Fails if a certificate has expired, or is not valid yet.
fn check_validity(path: &Path, certificate: &CertificateDer<'_>) -> Result<(), TlsError> {
    let parsed = EndEntityCert::try_from(certificate).map_err(|error| unusable(path, &error))?;
    // `problem` verifies without any CA, so it always finds an error. Only those about dates matter here.
    let reason = match problem(&parsed, UnixTime::now()) {
        Some(webpki::Error::CertExpired { .. }) => "the certificate has expired",
        Some(webpki::Error::InvalidCertValidity) => "the certificate expires before it becomes valid",
        Some(webpki::Error::CertNotValidYet { .. }) => "the certificate is not valid yet: check the clock",
        _ => return Ok(()),
    };
    Err(unusable(path, &reason))
}

/// What checks the certificates of servers. A CA need not have a revocation list.
fn server_verifier(authorities: &Authorities<'_>) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
    let Authorities { path, roots, revoked, .. } = authorities;
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider())
        .with_crls(revoked.iter().cloned())
        .allow_unknown_revocation_status();
    verifier.build().map_err(|error| unusable(path, &error))
}

/// What checks the certificates of a server's callers. Without CAs, it asks callers for no certificate. A CA need not
/// have a revocation list.
fn caller_verifier(
    authorities: Option<&Authorities<'_>>,
    files: &TlsFiles,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    match authorities {
        Some(Authorities { path, roots, revoked, .. }) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider())
                .with_crls(revoked.iter().cloned())
                .allow_unknown_revocation_status();
            let verifier = if files.requires_certificates { verifier } else { verifier.allow_unauthenticated() };
            verifier.build().map_err(|error| unusable(path, &error))
        }
        None if files.requires_certificates => {
            Err(TlsError::Incomplete("to check the certificates of callers, a server needs a CA"))
        }
        None => Ok(WebPkiClientVerifier::no_client_auth()),
    }
}

/// The settings of a server that presents the certificate `own`, and checks those of its callers with `callers`.
fn server_config(own: Arc<CertifiedKey>, callers: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider has cipher suites for all versions").with_client_cert_verifier(callers);
    let mut config = builder.with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(own)));
    // The protocols are listed in order of preference.
    if cfg!(feature = "grpc") {
        config.alpn_protocols.push(b"h2".to_vec());
    }
    config.alpn_protocols.push(b"http/1.1".to_vec());
    Arc::new(config)
}
