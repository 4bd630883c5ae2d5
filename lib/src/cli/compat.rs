//! `schema diff`, `check`, `bless` and `probe`: compares contracts, and reports changes that break a promise
//! of compatibility.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;
use traitwire_schema::diff::{Finding, History, Report, Style, compare};
use traitwire_schema::grpc::Package;
use traitwire_schema::node_services::is_node_service;
use traitwire_schema::{Allowance, BlessError, Contract, ContractLock};

use super::application::{Application, command_line_of};
use super::arguments::{HidingPassword, server_url};
use super::failure::{Failure, USAGE};
use super::fetch::fetch_blocking;
use super::http::HttpClient;
use super::output::{escaped, note, print_line, print_text};
use super::quantities::seconds;

/// The exit code for a broken promise.
const BREAKING: u8 = 1;
/// The exit code for an input that cannot be read.
const UNREADABLE: u8 = USAGE;

/// The name of the contract among the documents of a server or an export.
const CONTRACT_FILE: &str = "contract.json";

#[derive(Debug, Subcommand)]
pub(super) enum Compat {
    /// Compare two contracts, and report what each change breaks.
    ///
    /// OLD and NEW are each a contract or a lock file, a directory that `schema export` has written, the URL of a
    /// running server, or `self` for the services of this binary. The services that every node of a cluster has count
    /// only if both sides have them.
    ///
    /// `B` marks a change that breaks old clients of a new server, `F` one that breaks new clients of an old server. A
    /// service with `compat = "full"` promises to have neither, one with `compat = "backward"` promises to have no `B`,
    /// and one with `compat = "none"` promises nothing.
    ///
    /// Exit codes: 0 no promise is broken; 1 a promise is broken; 2 wrong usage, or an input cannot be read.
    Diff {
        /// The old contract.
        old: String,
        /// The new contract.
        new: String,
        #[command(flatten)]
        fetch: Fetch,
        #[command(flatten)]
        output: Output,
    },
    /// Compare the services of this binary with the lock file.
    ///
    /// Also lists the places where Protobuf has no type for exactly the JSON of a gRPC service, which breaks nothing.
    ///
    /// Exit codes: 0 no promise is broken; 1 a promise is broken; 2 wrong usage, or the lock file cannot be read.
    Check {
        #[command(flatten)]
        lock: LockFile,
        #[command(flatten)]
        output: Output,
    },
    /// Record the services of this binary in the lock file. Later versions are checked against it.
    ///
    /// The numbers of gRPC fields also go to the files that the option `numbers` of the services names.
    ///
    /// A breaking change must be allowed explicitly, by its rule and path, with a reason that the lock file keeps:
    /// `--allow R07:put.arguments.ttl --reason "no client was released yet"`.
    ///
    /// Exit codes: 0 done; 1 a breaking change is not allowed; 2 wrong usage, or the lock file cannot be read.
    Bless {
        #[command(flatten)]
        lock: LockFile,
        /// Allow this breaking change. Can be repeated.
        #[arg(long, value_name = "RULE:PATH")]
        allow: Vec<Allowance>,
        /// The reason for all allowed changes; or one reason for each, in the same order.
        #[arg(long)]
        reason: Vec<String>,
        /// The release that the contract belongs to. By default, the version of this binary.
        #[arg(long)]
        release: Option<String>,
    },
    /// Compare the services of a running server with those of this binary, as if this binary were to replace it.
    ///
    /// Exit codes: 0 no promise is broken; 1 a promise is broken; 2 wrong usage, or the server does not answer.
    Probe {
        /// The URL of the running server, such as `http://127.0.0.1:7101`.
        #[arg(value_parser = HidingPassword(server_url))]
        url: String,
        #[command(flatten)]
        fetch: Fetch,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Args)]
pub(super) struct Fetch {
    /// How long a server may take to send its contract, such as 5, 0.5 or 500ms.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    timeout: Duration,
    #[command(flatten)]
    http: HttpClient,
}

#[derive(Debug, Args)]
pub(super) struct LockFile {
    /// The lock file. By default `rpc.lock.json` or `rpc-schema/rpc.lock.json` in the current directory, or in the
    /// nearest directory above it that has one.
    #[arg(
        long = "lock",
        value_name = "FILE",
        default_value_os_t = ContractLock::default_path(),
        hide_default_value = true
    )]
    path: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct Output {
    /// The format of the output; `line` prints one line per finding, with its place in the source.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Text,
    Json,
    Line,
}

/// A contract, or a lock with its history.
enum Source {
    Contract(Contract),
    Lock(Box<ContractLock>),
}

impl Compat {
    /// Runs the command and returns its exit code.
    pub(super) fn run(&self, application: &Application<'_>) -> Result<u8, Failure> {
        match self {
            Self::Diff { old, new, fetch, output } => {
                let findings = diff(old, new, application, fetch)?;
                output.print(&findings, application)
            }
            Self::Check { lock, output } => check(application, lock, output),
            Self::Bless { lock, allow, reason, release } => {
                let release = release.as_deref().unwrap_or(application.version);
                bless(application, lock, &with_reasons(allow, reason)?, release)
            }
            Self::Probe { url, fetch, output } => probe(application, url, fetch, output),
        }
    }

    /// Whether the command prints JSON, also if it fails.
    pub(super) fn prints_json(&self) -> bool {
        match self {
            Self::Diff { output, .. } | Self::Check { output, .. } | Self::Probe { output, .. } => {
                matches!(output.format, Format::Json)
            }
            Self::Bless { .. } => false,
        }
    }
}

/// The changes between the contracts that two arguments name.
fn diff(old: &str, new: &str, application: &Application<'_>, fetch: &Fetch) -> Result<Vec<Finding>, Failure> {
    let mut new_contract = Source::read(new, application, fetch)?.into_contract();
    let mut old_source = Source::read(old, application, fetch)?;
    drop_node_services(&mut new_contract, old_source.contract_mut());
    drop_node_services(old_source.contract_mut(), &new_contract);
    Ok(match old_source {
        // Only a lock has a history of earlier releases.
        Source::Lock(lock) => lock.check(&new_contract),
        Source::Contract(old_contract) => compare(&old_contract, &new_contract, &History::default()),
    })
}

/// Runs `schema check`: prints the changes from the contract in the lock file to that of this binary, and returns the
/// exit code. Only broken promises affect it; the rest are notes on standard error.
fn check(application: &Application<'_>, lock: &LockFile, output: &Output) -> Result<u8, Failure> {
    let packages = Package::all(application.catalogue.services()).map_err(unreadable)?;
    let known = lock.read()?;
    let own = application.contract();
    let Some(known) = known else {
        return Err(unreadable(format!(
            "there is no lock file {}: run this command in the repository that has one, name the file with --lock, or \
             create it with `{}`",
            lock.path.display(),
            command_line_of("bless")
        )));
    };
    let code = output.print(&known.check(&own), application)?;
    if code == 0 && known.contract != own {
        let bless = command_line_of("bless");
        note(format_args!("the services have compatible changes that the lock file lacks: record them with `{bless}`"));
    }
    // A gap is a place in a message for which Protobuf has no exact type.
    let mut gaps = Vec::new();
    // A table describes one gRPC service.
    for table in packages.into_iter().flat_map(|package| package.tables) {
        if let Some(field) = table.unrecorded.first() {
            let name = table.service.name;
            let bless = command_line_of("bless");
            note(format_args!(
                "`{field}` of `{name}` has no fixed number: give the service the option `numbers`, and run `{bless}`"
            ));
        }
        gaps.extend(table.gaps);
    }
    if matches!(output.format, Format::Text) && !gaps.is_empty() {
        let places: String = gaps.iter().map(|gap| format!("\n  {gap}")).collect();
        note(format_args!(
            "Protobuf has no exact type for some messages, and the .proto files allow any JSON:{places}"
        ));
    }
    Ok(code)
}

/// Runs `schema bless`: writes the contract of this binary to the lock file, and updates the files that record the
/// numbers of gRPC fields. Writes nothing if there is a breaking change that `allowances` do not cover.
fn bless(
    application: &Application<'_>,
    lock: &LockFile,
    allowances: &[Allowance],
    release: &str,
) -> Result<u8, Failure> {
    // This only checks that the services with the option `grpc` can be described in Protobuf.
    Package::all(application.catalogue.services()).map_err(unreadable)?;
    let own = application.contract();
    // These are the files with numbers of gRPC fields that are out of date, each with its new text.
    let numbers = application.catalogue.stale_numbers().map_err(unreadable)?;
    let write = |path: &Path, text: &str| {
        std::fs::write(path, text).map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))
    };
    // The new lock, and the changes since the old one. A first lock has no changes, so an allowance would be a mistake.
    let blessed = match lock.read()? {
        Some(mut known) => known.bless(own, release, allowances).map(|findings| (known, findings)),
        None if allowances.is_empty() => Ok((ContractLock::new(own, release), Vec::new())),
        None => Err(BlessError::Unused(allowances.to_vec())),
    };
    let (known, findings) = match blessed {
        Ok(blessed) => blessed,
        Err(refusal) => {
            // Any other refusal is wrong usage, which has the exit code of an unreadable input.
            let BlessError::Breaking(findings) = &refusal else { return Err(unreadable(refusal)) };
            print_findings(findings)?;
            return Err(Failure::with_code(BREAKING, refusal));
        }
    };
    write(&lock.path, &known.to_text())?;
    if !findings.is_empty() {
        print_findings(&findings)?;
    }
    print_line(format_args!("recorded the contract of release {release} in {}", lock.path.display()))?;
    for (path, text) in numbers {
        write(&path, &text)?;
        print_line(format_args!("recorded the numbers of fields in {}: build the binary again", path.display()))?;
    }
    Ok(0)
}

/// Leaves out the services that every node of a cluster has, unless `other` has them too. An application and a public
/// description do not list them, so they would seem to have been added or removed.
fn drop_node_services(contract: &mut Contract, other: &Contract) {
    contract
        .services
        .retain(|service| !is_node_service(&service.name, &service.prefix) || other.service(&service.name).is_some());
}

/// Runs `schema probe`: compares the contract of the server at `url`, as the old one, with that of this binary. Returns
/// the exit code.
fn probe(application: &Application<'_>, url: &str, fetch: &Fetch, output: &Output) -> Result<u8, Failure> {
    let document = fetch.contract(url)?;
    let url = &crate::log::without_password(url);
    let own = application.contract();
    let mut theirs = Contract::from_json(&document).map_err(|error| unreadable(format!("{url}: {error}")))?;
    let published_count = theirs.services.len();
    drop_node_services(&mut theirs, &own);
    let findings = compare(&theirs, &own, &History::default());
    // The server's fingerprint covers the services that were just left out, so then only the findings can tell.
    let has_left_out_services = theirs.services.len() < published_count;
    let is_same = theirs.fingerprint == own.fingerprint || (has_left_out_services && findings.is_empty());
    if is_same {
        match output.format {
            Format::Text => {
                print_line(format_args!("{url} has the same schema as this binary: {}", own.fingerprint))?;
            }
            Format::Json => print_line(format_args!("{:#}", Report::new(&[]).json()))?,
            Format::Line => {}
        }
        return Ok(0);
    }
    if matches!(output.format, Format::Text) {
        print_line(format_args!("{url} has schema {}, this binary has {}\n", theirs.fingerprint, own.fingerprint))?;
    }
    output.print(&findings, application)
}

/// Attaches the reasons to the allowed changes.
fn with_reasons(allow: &[Allowance], reasons: &[String]) -> Result<Vec<Allowance>, Failure> {
    let reasons = match (allow.len(), reasons) {
        (0, []) => return Ok(Vec::new()),
        (count, [one]) if count > 0 => vec![one.clone(); count],
        (count, several) if count == several.len() => several.to_vec(),
        (count, several) => {
            return Err(unreadable(format!(
                "{count} --allow and {} --reason do not match: give one reason for all changes, or one for each",
                several.len()
            )));
        }
    };
    let both = allow.iter().cloned().zip(reasons);
    Ok(both.map(|(allowance, reason)| Allowance { reason, ..allowance }).collect())
}

impl LockFile {
    /// The lock, if there is one.
    pub(super) fn read(&self) -> Result<Option<ContractLock>, Failure> {
        if !self.path.exists() {
            return Ok(None);
        }
        let document = read_file(&self.path)?;
        let lock = ContractLock::from_json(&document);
        lock.map(Some).map_err(|error| unreadable(format!("{}: {error}", self.path.display())))
    }
}

impl Source {
    /// Reads the contract that an argument names.
    fn read(name: &str, application: &Application<'_>, fetch: &Fetch) -> Result<Self, Failure> {
        let document = match name {
            "self" | "." => return Ok(Self::Contract(application.contract())),
            // File names may contain colons, but hardly begin like a URL.
            _ if name.contains("://") => fetch.contract(&server_url(name).map_err(Failure::usage)?)?,
            _ => read_contract_file(Path::new(name))?,
        };
        // A lock file holds its contract under this key.
        let is_lock_file = document.get("contract").is_some();
        let source = if is_lock_file {
            ContractLock::from_json(&document).map(|lock| Self::Lock(Box::new(lock)))
        } else {
            Contract::from_json(&document).map(Self::Contract)
        };
        source.map_err(|error| unreadable(format!("{name}: {error}")))
    }

    fn contract_mut(&mut self) -> &mut Contract {
        match self {
            Self::Contract(contract) => contract,
            Self::Lock(lock) => &mut lock.contract,
        }
    }

    fn into_contract(self) -> Contract {
        match self {
            Self::Contract(contract) => contract,
            Self::Lock(lock) => lock.contract,
        }
    }
}

impl Output {
    /// Prints findings, and returns the exit code for them.
    fn print(&self, findings: &[Finding], application: &Application<'_>) -> Result<u8, Failure> {
        let report = Report::new(findings);
        match self.format {
            Format::Text => print_findings(findings)?,
            Format::Json => print_line(format_args!("{:#}", report.json()))?,
            Format::Line => print_text(escaped(&report.lines(|service| application.place(service))))?,
        }
        Ok(if report.is_compatible() { 0 } else { BREAKING })
    }
}

/// Prints the report for people. Control characters in the findings, which may come from a server, are escaped first.
/// Escaping the finished report instead would also destroy the codes for its colours.
fn print_findings(findings: &[Finding]) -> Result<(), Failure> {
    let mut findings = findings.to_vec();
    for Finding { service, path, message, old, new, .. } in &mut findings {
        for text in [service, path, message].into_iter().chain(old).chain(new) {
            *text = escaped(text).into_owned();
        }
    }
    print_text(Report::new(&findings).text(style()))
}

/// Uses colours on a terminal, unless the user has disabled them (no-color.org).
fn style() -> Style {
    let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    if std::io::stdout().is_terminal() && !is_disabled { Style::Coloured } else { Style::Plain }
}

fn unreadable(message: impl std::fmt::Display) -> Failure {
    Failure::with_code(UNREADABLE, message)
}

/// Reads a contract or a lock. The directory of `schema export`, and the index in it, stand for the contract there.
fn read_contract_file(path: &Path) -> Result<Value, Failure> {
    if path.is_dir() {
        return read_exported(&path.join(CONTRACT_FILE));
    }
    let document = read_file(path)?;
    let is_index = document.get("services").is_some() && document["types"].is_array();
    if is_index { read_exported(&path.with_file_name(CONTRACT_FILE)) } else { Ok(document) }
}

fn read_exported(contract: &Path) -> Result<Value, Failure> {
    if !contract.exists() {
        let contract = contract.display();
        return Err(unreadable(format!(
            "there is no {contract}, which `schema export` writes beside the index: for an older export, compare the \
             lock file or a running server of that release"
        )));
    }
    read_file(contract)
}

fn read_file(path: &Path) -> Result<Value, Failure> {
    let name = path.display();
    let text =
        traitwire_schema::text::read(path).map_err(|error| unreadable(format!("cannot read {name}: {error}")))?;
    serde_json::from_str(&text).map_err(|error| unreadable(format!("{name} is not JSON: {error}")))
}

impl Fetch {
    /// Fetches the contract of a server. `url` is that of the server, of an index, or of the document.
    fn contract(&self, url: &str) -> Result<Value, Failure> {
        let url = url.trim_end_matches('/');
        let url = if url.ends_with(".json") {
            url.to_owned()
        } else if url.ends_with("/_schema") || url.ends_with("/_schema/public") {
            format!("{url}/{CONTRACT_FILE}")
        } else {
            format!("{url}/_schema/{CONTRACT_FILE}")
        };
        let document = fetch_blocking(&self.http, &url, self.timeout);
        document.map_err(|error| unreadable(format!("cannot fetch the contract: {error}")))
    }
}
