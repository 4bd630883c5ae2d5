//! The certificate authority (CA) in a directory, and its list of revoked certificates (RFC 5280, section 5). Both are
//! in one file, which also has other CAs and their lists while the CA is being replaced.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rcgen::{CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber};
use traitwire::pem::{self, Block};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::{AUTHORITY_DAYS, AUTHORITY_PREFIX, DAY, Files};
use crate::cli::failure::Failure;
use crate::cli::files::{EditLock, replace};
use crate::program_name::program_name;

/// The CA whose key is in a directory.
pub(super) struct Authority {
    pub(super) issuer: Issuer<'static, KeyPair>,
    /// The cluster that it was created for, unless another tool has created it.
    pub(super) cluster: Option<String>,
    /// Its name in DER, by which certificates and lists refer to it.
    name: Vec<u8>,
    path: PathBuf,
    /// All PEM blocks of its file.
    blocks: Vec<Block>,
}

impl Authority {
    /// Keeps other commands from changing `ca.pem`.
    pub(super) fn lock(directory: &Path) -> Result<EditLock, Failure> {
        let path = Files::for_authority(directory).certificate;
        if !path.exists() {
            // This fails with the advice to create a CA.
            Self::read(directory)?;
        }
        EditLock::take(&path)
    }

    /// Reads the key, and picks the certificate that belongs to it from those in `ca.pem`.
    pub(super) fn read(directory: &Path) -> Result<Self, Failure> {
        let files = Files::for_authority(directory);
        let read = |path: &Path| {
            let cannot = |error| unusable(path, format!("{error}; create it with `{} cert ca`", program_name()));
            blocks(path, &std::fs::read(path).map_err(cannot)?)
        };
        let key = read(&files.key)?.iter().find_map(|block| KeyPair::from_pem(&block.to_pem()).ok());
        let key = key.ok_or_else(|| unusable(&files.key, "there is no private key in PEM format"))?;
        let path = files.certificate;
        let blocks = read(&path)?;
        // `name` is the subject of the certificate that has the public half of this key.
        let Some((block, name)) = blocks.iter().find_map(|block| Some((block, subject_with_key(block, &key)?))) else {
            let key = files.key.display();
            return Err(unusable(&path, format!("it has no certificate for {key}: use both files of one CA")));
        };
        let issuer = Issuer::from_ca_cert_pem(&block.to_pem(), key).map_err(|error| unusable(&path, error))?;
        let cluster = cluster_of(block);
        Ok(Self { issuer, cluster, name, path, blocks })
    }

    /// Refuses a new certificate whose issuer is not exactly the name of this CA. That happens with a name such as
    /// `DC=example, DC=com`, because `rcgen` keeps only one part of each kind.
    pub(super) fn check_issued(&self, certificate: &[u8]) -> Result<(), Failure> {
        if parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.issuer().as_raw() == self.name) {
            return Ok(());
        }
        let problem =
            "its name has several parts of one kind, such as DC: issue certificates with the tool that made it";
        Err(unusable(&self.path, problem))
    }

    /// Adds a certificate to this CA's list of revoked ones, rewrites `ca.pem` with that list, and returns its path.
    pub(super) fn revoke(self, certificate: &Path) -> Result<PathBuf, Failure> {
        let mut serials = vec![self.serial(certificate)?];
        // The new list replaces this CA's earlier one. All other blocks stay.
        let mut kept = String::new();
        for block in &self.blocks {
            match self.revoked_serials(block) {
                Some(earlier) => serials.extend(earlier),
                None => kept.push_str(&block.to_pem()),
            }
        }
        serials.sort();
        serials.dedup();
        let now = SystemTime::now();
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + DAY * AUTHORITY_DAYS).into(),
            // Each list needs a higher number than the one before, which the time provides.
            crl_number: SerialNumber::from(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()),
            issuing_distribution_point: None,
            revoked_certs: serials.into_iter().map(|serial| revocation(serial, now)).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(Failure::new)?;
        replace(&self.path, 0o644, &format!("{kept}{list}"))?;
        Ok(self.path)
    }

    /// The serial number of a certificate. Fails if the list of this CA would have no effect on it.
    fn serial(&self, path: &Path) -> Result<Vec<u8>, Failure> {
        let bytes = std::fs::read(path).map_err(|error| unusable(path, error))?;
        let blocks = blocks(path, &bytes)?;
        let found = blocks.iter().find_map(|block| parse_x509_certificate(block.der()).ok());
        let (_, certificate) = found.ok_or_else(|| unusable(path, "there is no certificate in PEM format"))?;
        if certificate.is_ca() {
            return Err(unusable(path, "a CA cannot be revoked: replace it"));
        }
        if certificate.issuer().as_raw() != self.name {
            return Err(unusable(path, "another CA has issued it: name the directory of that one with --dir"));
        }
        Ok(certificate.raw_serial().to_vec())
    }

    /// The serial numbers in a block, if it is a list of this CA.
    fn revoked_serials(&self, block: &Block) -> Option<Vec<Vec<u8>>> {
        let (_, list) = parse_x509_crl(block.der()).ok()?;
        if list.issuer().as_raw() != self.name {
            return None;
        }
        Some(list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()).collect())
    }
}

fn blocks(path: &Path, content: &[u8]) -> Result<Vec<Block>, Failure> {
    pem::blocks(content).map_err(|error| unusable(path, error))
}

/// The cluster in the common name of a CA's certificate, if `cert ca` has created it.
fn cluster_of(block: &Block) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(block.der()).ok()?;
    let common_name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    common_name.strip_prefix(AUTHORITY_PREFIX).map(str::to_owned)
}

/// The name in a block, if it is a certificate for this key.
fn subject_with_key(block: &Block, key: &KeyPair) -> Option<Vec<u8>> {
    let (_, certificate) = parse_x509_certificate(block.der()).ok()?;
    let has_key = certificate.public_key().subject_public_key.data == key.public_key_raw();
    has_key.then(|| certificate.subject().as_raw().to_vec())
}

fn revocation(serial: Vec<u8>, time: SystemTime) -> RevokedCertParams {
    RevokedCertParams {
        serial_number: SerialNumber::from(serial),
        revocation_time: time.into(),
        reason_code: None,
        invalidity_date: None,
    }
}

fn unusable(path: &Path, problem: impl Display) -> Failure {
    Failure::new(format!("{}: {problem}", path.display()))
}
