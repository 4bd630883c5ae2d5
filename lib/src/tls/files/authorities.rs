//! The authorities that a program accepts, with their lists of revoked certificates, and how long certificates last.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::{File, TlsError, all, certificates, provider, unusable};

/// The authorities in a file.
pub(super) struct Authorities<'a> {
    pub(super) path: &'a Path,
    pub(super) roots: Arc<RootCertStore>,
    /// Their lists of revoked certificates.
    pub(super) revoked: Vec<CertificateRevocationListDer<'static>>,
    /// How many certificates these lists revoke.
    pub(super) revoked_count: usize,
    /// When the first of them expires, or has expired.
    pub(super) expire: Option<UnixTime>,
    /// When the first of those in `roots` expires.
    pub(super) trusted_until: Option<UnixTime>,
}

pub(super) fn authorities(file: File<'_>) -> Result<Authorities<'_>, TlsError> {
    let path = file.0;
    let (mut roots, mut expire, mut trusted_until) = (RootCertStore::empty(), None, None);
    for authority in certificates(file)? {
        let expires = expires(&authority);
        expire = expire.into_iter().chain(expires).min();
        // webpki does not look at the dates of a root.
        if expires.is_none_or(|expires| expires >= UnixTime::now()) {
            trusted_until = trusted_until.into_iter().chain(expires).min();
            roots.add(authority).map_err(|error| unusable(path, &error))?;
        }
    }
    if roots.is_empty() {
        return Err(unusable(path, &"the CA has expired"));
    }
    let (revoked, revoked_count) = newest_lists(file)?;
    Ok(Authorities { path, roots: Arc::new(roots), revoked, revoked_count, expire, trusted_until })
}

/// The lists of revoked certificates, and how many those in force revoke. The newest comes first, because webpki
/// consults only the first list of an authority.
fn newest_lists(file: File<'_>) -> Result<(Vec<CertificateRevocationListDer<'static>>, usize), TlsError> {
    let mut lists = Vec::new();
    for (place, der) in all::<CertificateRevocationListDer<'static>>(file)?.into_iter().enumerate() {
        let refused =
            |why: &str| unusable(file.0, &format!("its list of revoked certificates no. {} {why}", place + 1));
        let (_, list) = parse_x509_crl(&der).map_err(|_| refused("is damaged"))?;
        if list.extensions().is_empty() {
            return Err(refused("has no number: issue it as version 2, in OpenSSL with `crlnumber`"));
        }
        let age = (list.crl_number().cloned(), list.last_update().timestamp(), place);
        let (issuer, count) = (list.issuer().as_raw().to_vec(), list.iter_revoked_certificates().count());
        lists.push((age, issuer, count, der));
    }
    lists.sort_by(|one, other| one.0.cmp(&other.0));
    let counts: BTreeMap<_, _> = lists.iter().map(|(_, issuer, count, _)| (issuer, *count)).collect();
    let count = counts.values().sum();
    Ok((lists.into_iter().rev().map(|(.., der)| der).collect(), count))
}

/// When a certificate expires.
pub(in crate::tls) fn expires(certificate: &CertificateDer<'_>) -> Option<UnixTime> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let seconds = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
    Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
}

/// Whether a certificate may be that of a server.
pub(super) fn is_for_servers(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return true };
    parsed.extended_key_usage().ok().flatten().is_none_or(|usage| usage.value.server_auth)
}

/// What webpki finds wrong with a certificate at a time. It checks the dates before anything else, and without
/// authorities it always finds something.
pub(super) fn problem(certificate: &EndEntityCert<'_>, at: UnixTime) -> Option<webpki::Error> {
    let algorithms = provider().signature_verification_algorithms.all;
    certificate.verify_for_usage(algorithms, &[], &[], at, KeyUsage::server_auth(), None, None).err()
}
