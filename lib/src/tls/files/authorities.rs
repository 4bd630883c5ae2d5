//! The trusted certificate authorities (CAs) with their revocation lists (CRLs), and how long certificates last.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::{File, TlsError, all, certificates, provider, unusable};

/// The CAs in a file.
pub(super) struct Authorities<'a> {
    pub(super) path: &'a Path,
    pub(super) roots: Arc<RootCertStore>,
    /// Their lists of revoked certificates.
    pub(super) revoked: Vec<CertificateRevocationListDer<'static>>,
    /// How many certificates these lists revoke.
    pub(super) revoked_count: usize,
    /// The earliest expiry among all CAs in the file. It may have passed.
    pub(super) expire: Option<UnixTime>,
    /// The earliest expiry among the CAs in `roots`, which are those that have not expired yet.
    pub(super) trusted_until: Option<UnixTime>,
}

/// Reads a file of CAs and CRLs. Expired CAs are left out, and at least one CA must remain.
pub(super) fn authorities(file: File<'_>) -> Result<Authorities<'_>, TlsError> {
    let path = file.path;
    let mut roots = RootCertStore::empty();
    // `earliest_expiry` covers all CAs, even expired ones, and is for warnings. `trusted_until` covers only those that
    // are kept, and says when the file must be loaded again.
    let mut earliest_expiry = None;
    let mut trusted_until = None;
    for authority in certificates(file)? {
        let expires = expires(&authority);
        earliest_expiry = earlier(earliest_expiry, expires);
        // webpki does not look at the dates of a root, so an expired CA must be left out here.
        if expires.is_none_or(|expires| expires >= UnixTime::now()) {
            trusted_until = earlier(trusted_until, expires);
            roots.add(authority).map_err(|error| unusable(path, &error))?;
        }
    }
    if roots.is_empty() {
        return Err(unusable(path, &"the CA has expired"));
    }
    let (revoked, revoked_count) = newest_lists(file)?;
    Ok(Authorities { path, roots: Arc::new(roots), revoked, revoked_count, expire: earliest_expiry, trusted_until })
}

/// The earlier of two times; `None` if there is neither.
fn earlier(one: Option<UnixTime>, other: Option<UnixTime>) -> Option<UnixTime> {
    one.into_iter().chain(other).min()
}

/// A certificate revocation list (CRL).
struct RevocationList {
    der: CertificateRevocationListDer<'static>,
    issuer: Vec<u8>,
    revoked_count: usize,
}

/// All revocation lists in `file`, the newest first, because webpki consults only the first list of each CA. Also
/// returns the number of revoked certificates, for which only the newest list of each CA counts.
fn newest_lists(file: File<'_>) -> Result<(Vec<CertificateRevocationListDer<'static>>, usize), TlsError> {
    let mut oldest_first = BTreeMap::new();
    for (place, der) in all::<CertificateRevocationListDer<'static>>(file)?.into_iter().enumerate() {
        let refused =
            |why: &str| unusable(file.path, &format!("its list of revoked certificates no. {} {why}", place + 1));
        let (_, list) = parse_x509_crl(&der).map_err(|_| refused("is damaged"))?;
        // The number of a list is an extension, and only version 2 has extensions.
        if list.extensions().is_empty() {
            return Err(refused("has no number: issue it as version 2, in OpenSSL with `crlnumber`"));
        }
        // The newer list has the higher number, or else the later date, or else the later place in the file.
        let order = (list.crl_number().cloned(), list.last_update().timestamp(), place);
        let issuer = list.issuer().as_raw().to_vec();
        let revoked_count = list.iter_revoked_certificates().count();
        oldest_first.insert(order, RevocationList { der, issuer, revoked_count });
    }
    // Only the newest list of each CA is in force, so its count replaces those of the older ones.
    let mut count_by_issuer = BTreeMap::new();
    for list in oldest_first.values() {
        count_by_issuer.insert(&list.issuer, list.revoked_count);
    }
    let revoked_count = count_by_issuer.values().sum();
    let newest_first = oldest_first.into_values().rev().map(|list| list.der).collect();
    Ok((newest_first, revoked_count))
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
    // A certificate that names no usages may be used for anything.
    let Ok(Some(usage)) = parsed.extended_key_usage() else { return true };
    usage.value.server_auth
}

/// What webpki finds wrong with a certificate at a time. It checks the dates before anything else, and without
/// CAs it always finds something.
pub(super) fn problem(certificate: &EndEntityCert<'_>, at: UnixTime) -> Option<webpki::Error> {
    let algorithms = provider().signature_verification_algorithms.all;
    certificate.verify_for_usage(algorithms, &[], &[], at, KeyUsage::server_auth(), None, None).err()
}
