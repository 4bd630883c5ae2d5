//! `cert`: creates the certificates with which nodes, operators and clients identify themselves.

mod authority;

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType,
};
use serde_json::json;

use self::authority::Authority;
use super::arguments::{List, ListOf, items};
use super::failure::Failure;
use super::files::{EditLock, cannot_write, replace};
use super::output::print_line;
use crate::Caller;
use crate::access::permissions::Viewer;
use crate::program_name::program_name;

/// A certificate is valid from a little earlier, because clocks differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a certificate authority (CA) is valid by default.
pub(super) const AUTHORITY_DAYS: u32 = 3_650;
/// How long the certificate of a node or a client is valid by default.
pub(super) const DAYS: u32 = 365;

/// The name of a CA is this, followed by that of its cluster.
const AUTHORITY_PREFIX: &str = "traitwire cluster ";

/// The longest name of a client, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// Create the certificates with which the nodes and clients of a cluster identify themselves.
///
/// First create the certificate authority (CA) with `cert ca`, and then a certificate for each node and each client.
/// `serve` and all commands that call a cluster take the files as --ca, --cert and --key.
///
/// Exit codes: 0 created; 1 not created; 2 wrong usage.
#[derive(Subcommand)]
pub(super) enum Cert {
    Ca(Ca),
    Node(Node),
    Client(Client),
    Revoke(Revoke),
}

/// Create the certificate authority (CA) of a cluster, which signs all other certificates.
///
/// Writes `ca.pem`, which every node and client needs, and `ca.key`, which signs certificates for anybody: keep it on a
/// machine that is not a node.
///
/// Exit codes: 0 created; 1 the directory already has a CA, or cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Ca {
    #[command(flatten)]
    common: Common,
    /// How long the CA is valid.
    #[arg(long, default_value_t = AUTHORITY_DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

/// Create the certificate of a node, or renew it.
///
/// Writes `node-ID.pem` and `node-ID.key`. Copy both to the node, together with `ca.pem`. A running node uses new files
/// within a second.
///
/// Exit codes: 0 created; 1 there is no CA, or the directory cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Node {
    /// The id of the node. With several, such as 1,2,3, these nodes share the certificate `node-1-2-3.pem`.
    #[arg(required = true, num_args = 1, action = clap::ArgAction::Set, value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    id: Vec<u64>,
    /// The host names and IP addresses at which the node is called, as they are in its URLs.
    #[arg(long, value_name = "HOST,…", required = true, value_parser = ListOf(host))]
    host: Vec<List<String>>,
    #[command(flatten)]
    common: Common,
    /// How long the certificate is valid.
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

/// Create the certificate of a client, or renew it.
///
/// Writes `NAME.pem` and `NAME.key`. A client may call all methods of the service. With --admin it may also change
/// the members and take backups.
///
/// Exit codes: 0 created; 1 there is no CA, or the directory cannot be written; 2 wrong usage.
#[derive(Args)]
pub(super) struct Client {
    /// The name of the client: letters, digits, `.`, `_` and `-`.
    #[arg(value_parser = name)]
    name: String,
    /// Let the client change the members and take backups.
    #[arg(long)]
    admin: bool,
    /// Let the client look at everything and change nothing: queries, `status`, `state`, `log` and backups.
    #[arg(long, conflicts_with = "admin")]
    viewer: bool,
    #[command(flatten)]
    common: Common,
    /// How long the certificate is valid.
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

/// Revoke a certificate whose key may be known to others.
///
/// Adds it to the list of revoked certificates in `ca.pem`. Copy that file to all nodes: within a second they refuse
/// the certificate, also on connections that are open. They also stop sending to a node that has it.
///
/// Exit codes: 0 revoked; 1 there is no CA, it has not issued the certificate, or the directory cannot be written;
/// 2 wrong usage.
#[derive(Args)]
pub(super) struct Revoke {
    /// The certificate, such as `traitwire-certs/ada.pem`.
    certificate: PathBuf,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Common {
    /// The directory with the CA, and for new files.
    #[arg(long, value_name = "DIR", default_value = "./traitwire-certs")]
    dir: PathBuf,
    /// The name of the cluster: letters, digits, `.`, `_` and `-`. Its nodes take it from their certificates. The
    /// default is the cluster of the CA, or `traitwire`.
    #[arg(long, value_parser = name)]
    cluster: Option<String>,
    /// Print the paths of the files as a JSON object.
    #[arg(long)]
    json: bool,
}

impl Common {
    fn print_created(&self, files: &Files) -> Result<(), Failure> {
        if self.json {
            print_line(json!({ "certificate": files.certificate, "key": files.key }))
        } else {
            print_line(format_args!("created {} and {}", files.certificate.display(), files.key.display()))
        }
    }

    fn print_revoked(&self, certificate: &Path, list: &Path) -> Result<(), Failure> {
        if self.json {
            print_line(json!({ "revoked": certificate, "list": list }))
        } else {
            print_line(format_args!("revoked {}: copy {} to all nodes", certificate.display(), list.display()))
        }
    }

    /// The cluster for which a certificate is meant.
    fn cluster(&self) -> Result<String, Failure> {
        match &self.cluster {
            Some(cluster) => Ok(cluster.clone()),
            None => cluster_in(&self.dir),
        }
    }
}

/// The cluster of the CA in a directory, or the default name if the CA names none.
pub(super) fn cluster_in(directory: &Path) -> Result<String, Failure> {
    Ok(Authority::read(directory)?.cluster.unwrap_or_else(|| program_name().to_owned()))
}

impl Cert {
    pub(super) fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Ca(Ca { common, days }) => {
                let cluster = common.cluster.as_deref().unwrap_or(program_name());
                let files = create_authority(&common.dir, cluster, days)?;
                common.print_created(&files)?;
            }
            Self::Node(Node { id, host, common, days }) => {
                let ids = id.into_iter().collect();
                let hosts: Vec<_> = items(&host).cloned().collect();
                let files = create_for_nodes(&common.dir, &common.cluster()?, &ids, &hosts, days)?;
                common.print_created(&files)?;
            }
            Self::Client(Client { name, viewer: true, common, days, .. }) => {
                let files = create_for_viewer(&common.dir, &common.cluster()?, &name, days)?;
                common.print_created(&files)?;
            }
            Self::Client(Client { name, admin, viewer: false, common, days }) => {
                let caller = if admin { Caller::Admin(name) } else { Caller::Client(name) };
                let files = create(&common.dir, &common.cluster()?, &caller, &[], days)?;
                common.print_created(&files)?;
            }
            Self::Revoke(Revoke { certificate, common }) => {
                let _lock = Authority::lock(&common.dir)?;
                let revocation_list = Authority::read(&common.dir)?.revoke(&certificate)?;
                common.print_revoked(&certificate, &revocation_list)?;
            }
        }
        Ok(0)
    }
}

/// A certificate and its key.
pub(super) struct Files {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl Files {
    fn new(directory: &Path, name: &str) -> Self {
        Self { certificate: directory.join(format!("{name}.pem")), key: directory.join(format!("{name}.key")) }
    }

    /// The certificate of a caller.
    pub(super) fn for_caller(directory: &Path, caller: &Caller) -> Self {
        match caller {
            Caller::Node(id) => Self::new(directory, &format!("node-{id}")),
            Caller::Admin(name) | Caller::Client(name) => Self::new(directory, name),
        }
    }

    /// The CA in a directory.
    pub(super) fn for_authority(directory: &Path) -> Self {
        Self::new(directory, "ca")
    }
}

/// Creates a CA in a directory that has none.
pub(super) fn create_authority(directory: &Path, cluster: &str, days: u32) -> Result<Files, Failure> {
    let files = Files::for_authority(directory);
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(|error| cannot_write(directory, &error))?;
    let _lock = EditLock::take(&files.certificate)?;
    for path in [&files.certificate, &files.key] {
        if path.exists() {
            let path = path.display();
            return Err(Failure::new(format!("{path} exists: create another CA in a directory of its own (--dir)")));
        }
    }
    let mut params = params(format!("{AUTHORITY_PREFIX}{cluster}"), days);
    // A list of revoked certificates applies to all CAs with the name of its issuer. If a successor had the
    // same name, all its certificates would be refused, because it has not signed the list.
    params.distinguished_name.push(DnType::OrganizationalUnitName, format!("{:016x}", fastrand::u64(..)));
    // With a path length of 0, it cannot sign further CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(Failure::new)?;
    let certificate = params.self_signed(&key).map_err(Failure::new)?;
    write(&files, &certificate.pem(), &key)?;
    Ok(files)
}

/// Creates the certificate of a caller, which is valid for a server at `hosts` too. Replaces an earlier one.
pub(super) fn create(
    directory: &Path,
    cluster: &str,
    caller: &Caller,
    hosts: &[String],
    days: u32,
) -> Result<Files, Failure> {
    let params = params(caller.to_string(), days);
    let files = Files::for_caller(directory, caller);
    issue(directory, params, vec![caller.uri(cluster)], hosts, files)
}

/// Creates the certificate of a viewer. Replaces an earlier one.
pub(super) fn create_for_viewer(directory: &Path, cluster: &str, name: &str, days: u32) -> Result<Files, Failure> {
    let params = params(format!("viewer `{name}`"), days);
    issue(directory, params, vec![Viewer::uri(cluster, name)], &[], Files::new(directory, name))
}

/// Creates one certificate for all these nodes. Replaces an earlier one.
pub(super) fn create_for_nodes(
    directory: &Path,
    cluster: &str,
    ids: &BTreeSet<u64>,
    hosts: &[String],
    days: u32,
) -> Result<Files, Failure> {
    let uris = ids.iter().map(|id| Caller::Node(*id).uri(cluster)).collect();
    let ids = ids.iter().map(u64::to_string).collect::<Vec<_>>().join("-");
    let params = params(format!("node {ids}"), days);
    let files = Files::new(directory, &format!("node-{ids}"));
    issue(directory, params, uris, hosts, files)
}

/// Signs a certificate with the CA in a directory, and writes it and its new key to `files`. The `uris` say who its
/// holder is. With `hosts`, it is a server's certificate too.
fn issue(
    directory: &Path,
    mut params: CertificateParams,
    uris: Vec<String>,
    hosts: &[String],
    files: Files,
) -> Result<Files, Failure> {
    let authority = Authority::read(directory)?;
    for uri in uris {
        params.subject_alt_names.push(SanType::URI(uri.try_into().map_err(Failure::new)?));
    }
    for host in hosts {
        params.subject_alt_names.push(match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.as_str().try_into().map_err(Failure::new)?),
        });
    }
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    if !hosts.is_empty() {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(Failure::new)?;
    let certificate = params.signed_by(&key, &authority.issuer).map_err(Failure::new)?;
    // Fails if the certificate does not name its issuer exactly as the CA does, because nobody would accept it.
    authority.check_issued(certificate.der())?;
    // Two commands at once could leave the key of one beside the certificate of the other.
    let _lock = EditLock::take(&files.certificate)?;
    write(&files, &certificate.pem(), &key)?;
    Ok(files)
}

/// What all certificates have: a common name, and a validity of `days` from now.
fn params(name: String, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_TOLERANCE).into();
    params.not_after = (now + DAY * days).into();
    params
}

fn write(files: &Files, certificate: &str, key: &KeyPair) -> Result<(), Failure> {
    // The key comes first: without its certificate it is of no use to anybody.
    replace(&files.key, 0o600, &key.serialize_pem())?;
    replace(&files.certificate, 0o644, certificate)
}

/// Checks a host for a certificate.
fn host(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-*".contains(&byte);
    let is_host_name = !text.is_empty() && text.bytes().all(is_allowed);
    if is_host_name || text.parse::<IpAddr>().is_ok() {
        return Ok(text.to_owned());
    }
    Err("write a host name or an IP address, without a scheme or a port".to_owned())
}

/// Checks a name that becomes a part of a URI and of a path.
pub(super) fn name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if text.is_empty() || text.len() > NAME_BYTES_MAX {
        return Err(format!("a name has 1 to {NAME_BYTES_MAX} bytes"));
    }
    if !text.bytes().all(is_allowed) {
        return Err("a name has letters, digits, `.`, `_` and `-` only".to_owned());
    }
    // The files of a client must not replace those of the CA or a node. Some file systems ignore the case of names.
    let file = text.to_lowercase();
    if file == "ca" || file.starts_with("node-") || file.starts_with('.') {
        return Err("this name is reserved".to_owned());
    }
    Ok(text.to_owned())
}
