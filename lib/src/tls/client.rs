//! The settings of clients. They live as long as the client, so they look up the certificates for every connection.

use std::fmt;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;
use webpki::EndEntityCert;

use super::files::{Tls, provider, uris};
use crate::sync::Mutex;
use crate::transport::http_client::http_settings;
use crate::transport::{HttpClientSource, ServerCheck};

impl Tls {
    /// An HTTP client that presents the application's certificate and accepts servers by their CAs, for
    /// [`RpcClientBuilder::http_client`](crate::RpcClientBuilder::http_client).
    pub fn http_client(&self) -> reqwest::Client {
        self.checking_client(None)
    }

    /// A transport for gRPC that presents the application's certificate and accepts servers by their CAs.
    #[cfg(feature = "grpc")]
    pub fn grpc_transport(&self, url: &str, services: &[&'static crate::ServiceDescriptor]) -> crate::GrpcTransport {
        crate::GrpcTransport::with_tls(url, services, config(Servers { tls: Some(self.clone()), check: None }))
    }

    /// An HTTP client with these certificates. `check` may also refuse a server by the URIs in its certificate.
    fn checking_client(&self, check: Option<ServerCheck>) -> reqwest::Client {
        self.client_settings(check).build().expect("the settings of the client are constant")
    }

    pub(crate) fn client_settings(&self, check: Option<ServerCheck>) -> reqwest::ClientBuilder {
        http_settings().tls_backend_preconfigured(config(Servers { tls: Some(self.clone()), check }))
    }

    /// A source of HTTP clients that present the application's certificate and accept servers by their CAs, for
    /// long-running applications. Unlike with [`Tls::http_client`], calls use new connections after the files have
    /// changed. So they present a renewed certificate before the old one is refused, and no longer reach a server whose
    /// certificate is revoked.
    pub fn renewing_http_client(&self) -> HttpClientSource {
        let tls = self.clone();
        // With this closure, a user of the source can derive one that also checks the URIs of servers.
        self.renewing(None).with_checks(move |check| tls.renewing(Some(check)))
    }

    /// A source that makes a new HTTP client whenever the files have changed. `check` may refuse a server by the URIs
    /// in its certificate.
    fn renewing(&self, check: Option<ServerCheck>) -> HttpClientSource {
        // This makes an equal source without open connections, which is needed when a server's address changes.
        let reopen = {
            let tls = self.clone();
            let check = check.clone();
            move || tls.renewing(check.clone())
        };
        let tls = self.clone();
        // The version of the files, and the client that was made for it.
        let in_use = Mutex::new((self.current(), Arc::new(self.checking_client(check.clone()))));
        HttpClientSource::renewing(move || {
            let (certificates, client) = &mut *in_use.lock();
            let current = tls.current();
            if !Arc::ptr_eq(certificates, &current) {
                *client = Arc::new(tls.checking_client(check.clone()));
                *certificates = current;
            }
            Arc::clone(client)
        })
        .with_reopen(reopen)
    }

    /// Whether the application's certificate has this host name or IP address, so that clients accept it there.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let current = self.current();
        // `own.cert` is the application's chain, which begins with its own certificate.
        let Some(certificate) = current.own.as_ref().and_then(|own| own.cert.first()) else { return false };
        let Ok(certificate) = EndEntityCert::try_from(certificate) else { return false };
        // A URL has an IPv6 address in brackets.
        let Ok(name) = ServerName::try_from(host.trim_matches(['[', ']'])) else { return false };
        certificate.verify_is_valid_for_subject_name(&name).is_ok()
    }
}

/// The settings of a client without certificates of its own. It accepts the servers that the system trusts.
pub(crate) fn client_config() -> ClientConfig {
    config(Servers { tls: None, check: None })
}

/// The settings of a client that checks servers with `servers`, and presents the application's certificate if there is
/// one.
fn config(servers: Servers) -> ClientConfig {
    let tls = servers.tls.clone();
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider has cipher suites for all versions");
    // rustls calls every custom verifier dangerous. This one delegates to the standard verifiers.
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(servers));
    let mut config = match tls {
        Some(tls) => builder.with_client_cert_resolver(Arc::new(Own(tls))),
        None => builder.with_no_client_auth(),
    };
    // A resumed session would not be checked again after the CAs have changed.
    config.resumption = Resumption::disabled();
    config
}

/// Finds the certificate of this application.
#[derive(Debug)]
struct Own(Tls);

impl ResolvesClientCert for Own {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.current().own.clone()
    }

    fn has_certs(&self) -> bool {
        self.0.current().own.is_some()
    }
}

/// Checks the certificates of servers, by the CAs of the application or else by those of the system.
struct Servers {
    tls: Option<Tls>,
    check: Option<ServerCheck>,
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Servers").field("tls", &self.tls).finish_non_exhaustive()
    }
}

impl Servers {
    /// The verifier for the current CAs of the application, or for those of the system if it has none.
    fn verifier(&self) -> Result<Arc<dyn ServerCertVerifier>, Error> {
        // What the system trusts takes a while to read, and most applications never need it.
        static SYSTEM: OnceLock<Result<Arc<Verifier>, Error>> = OnceLock::new();
        if let Some(own) = self.tls.as_ref().and_then(|tls| tls.current().verifier.clone()) {
            return Ok(own);
        }
        let system = SYSTEM.get_or_init(|| Verifier::new(provider()).map(Arc::new));
        Ok(system.clone()?)
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.verifier()?.verify_server_cert(certificate, intermediates, name, ocsp, now)?;
        if let Some(check) = &self.check {
            check(&uris(certificate)).map_err(Error::General)?;
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier()?.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier()?.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
