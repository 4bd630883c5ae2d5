//! The authorities that a program accepts, with their lists of revoked certificates, and how long certificates last.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateRevocationListDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::{File, TlsError, all, certificates, provider, unusable};

/// The authorities in a file.
pub(super) struct Authorities<'a> {
    pub(super) path: &'a Path,
    pub(super) roots: Arc<RootCertStore>,
    /// Their lists of revoked certificates.
    pub(super) revoked: Vec<CertificateRevocationListDer<'static>>,
    /// When the first of them expires.
    pub(super) expire: Option<UnixTime>,
}

pub(super) fn authorities(file: File<'_>) -> Result<Authorities<'_>, TlsError> {
    let path = file.0;
    let (mut roots, mut expire) = (RootCertStore::empty(), None);
    for authority in certificates(file)? {
        let expires = EndEntityCert::try_from(&authority).ok().and_then(|parsed| expiry(&parsed));
        expire = expire.into_iter().chain(expires).min();
        roots.add(authority).map_err(|error| unusable(path, &error))?;
    }
    let mut revoked = all(file)?;
    // webpki consults only the first list of an authority, and a list that was appended is the newer one.
    revoked.reverse();
    Ok(Authorities { path, roots: Arc::new(roots), revoked, expire })
}

/// What webpki finds wrong with a certificate at a time. It checks the dates before anything else, and without
/// authorities it always finds something.
pub(super) fn problem(certificate: &EndEntityCert<'_>, at: UnixTime) -> Option<webpki::Error> {
    let algorithms = provider().signature_verification_algorithms.all;
    certificate.verify_for_usage(algorithms, &[], &[], at, KeyUsage::server_auth(), None, None).err()
}

/// When a certificate expires.
pub(super) fn expiry(certificate: &EndEntityCert<'_>) -> Option<UnixTime> {
    match problem(certificate, UnixTime::since_unix_epoch(Duration::from_secs(u64::from(u32::MAX) * 64))) {
        Some(webpki::Error::CertExpired { not_after, .. }) => Some(not_after),
        _ => None,
    }
}
