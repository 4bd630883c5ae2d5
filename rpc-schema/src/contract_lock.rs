//! The contract lock, a file like `rpc.lock.json`: the contract that was approved last, the breaking changes that were
//! accepted with their reasons, and what must be remembered about removed methods.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::SchemaError;
use crate::compat::{Contract, check_format};
use crate::diff::{Finding, History, Rule, Severity, compare};

/// The format of a lock file, unless its contract has format 2. Then the lock has format 2 too.
pub const CONTRACT_LOCK_FORMAT: u32 = 1;

/// The lock file of an application. New versions are compared with the contract in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContractLock {
    /// The format of the file.
    pub format: u32,
    /// The releases in which a contract was approved, in order. The last is that of `contract`.
    pub releases: Vec<String>,
    /// The breaking changes that were accepted, in order.
    #[serde(default)]
    pub accepted: Vec<AcceptedBreak>,
    /// Wire names of removed methods, which must not come back with another meaning.
    #[serde(default)]
    pub reserved: BTreeSet<String>,
    /// The release in which each deprecated method became deprecated.
    #[serde(default)]
    pub deprecated: BTreeMap<String, String>,
    /// The contract that was approved last.
    pub contract: Contract,
}

/// A breaking change that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedBreak {
    /// The rule that it breaks.
    pub rule: Rule,
    /// The place, as in [`Finding::path`].
    pub path: String,
    /// The reason for the change.
    pub reason: String,
    /// The release with the change.
    pub release: String,
}

/// The permission to break one rule at one place, such as `R07:put.arguments.ttl` on a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The rule.
    pub rule: Rule,
    /// The place, as in [`Finding::path`].
    pub path: String,
    /// The reason for the change.
    pub reason: String,
}

/// Why [`ContractLock::bless`] rejected a contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlessError {
    /// Breaking changes without an allowance.
    Breaking(Vec<Finding>),
    /// Allowances for which there is no breaking change.
    Unused(Vec<Allowance>),
    /// An allowance without a reason.
    NoReason(Allowance),
}

impl ContractLock {
    /// The first lock of an application.
    pub fn new(contract: Contract, release: &str) -> Self {
        let mut lock = Self {
            format: CONTRACT_LOCK_FORMAT,
            releases: Vec::new(),
            accepted: Vec::new(),
            reserved: BTreeSet::new(),
            deprecated: BTreeMap::new(),
            contract: contract.clone(),
        };
        // This records the release and the deprecated methods.
        lock.replace(contract, release);
        lock
    }

    /// The lock file of the package or workspace that contains the current directory. Looks for `rpc.lock.json` and
    /// `rpc-schema/rpc.lock.json` in the current directory, and then in each one above it. If there is none, returns
    /// `rpc.lock.json` in the current directory, for `schema bless` to create.
    pub fn default_path() -> PathBuf {
        const NAMES: [&str; 2] = ["rpc.lock.json", "rpc-schema/rpc.lock.json"];
        let current = std::env::current_dir().unwrap_or_default();
        let mut paths = current.ancestors().flat_map(|directory| NAMES.map(|name| directory.join(name)));
        let Some(found) = paths.find(|path| path.exists()) else { return NAMES[0].into() };
        // The relative path is shorter in messages.
        found.strip_prefix(&current).map(Path::to_owned).unwrap_or(found)
    }

    /// Reads a lock file. Unknown members are ignored, such as the `field_numbers` of releases before 0.2.
    ///
    /// # Errors
    /// Fails if the document has another format, or is not a lock.
    pub fn from_json(document: &Value) -> Result<Self, SchemaError> {
        check_format(document, "lock")?;
        let contract = document.get("contract").unwrap_or(&Value::Null);
        // The contract has a format and checks of its own.
        Contract::from_json(contract)?;
        Self::deserialize(document).map_err(|error| SchemaError::Document(format!("it is not a valid lock: {error}")))
    }

    /// The text of the lock file.
    pub fn to_text(&self) -> String {
        let document = serde_json::to_value(self).expect("all keys of a lock are strings");
        format!("{document:#}\n")
    }

    /// What changed from the approved contract to `contract`.
    pub fn check(&self, contract: &Contract) -> Vec<Finding> {
        compare(&self.contract, contract, &self.history())
    }

    /// Approves `contract`, if `allowances` cover all its breaking changes. Returns all changes.
    ///
    /// # Errors
    /// Fails if a breaking change is not allowed, or if an allowance is unused or lacks a reason. The lock is unchanged
    /// then.
    pub fn bless(
        &mut self,
        contract: Contract,
        release: &str,
        allowances: &[Allowance],
    ) -> Result<Vec<Finding>, BlessError> {
        if let Some(allowance) = allowances.iter().find(|allowance| allowance.reason.trim().is_empty()) {
            return Err(BlessError::NoReason(allowance.clone()));
        }
        let findings = self.check(&contract);
        let breaking = || findings.iter().filter(|finding| finding.severity == Severity::Error);
        let is_allowed = |finding: &Finding| allowances.iter().any(|allowance| allowance.covers(finding));
        let unused = allowances.iter().filter(|allowance| !breaking().any(|finding| allowance.covers(finding)));
        let unused: Vec<Allowance> = unused.cloned().collect();
        let refused: Vec<Finding> = breaking().filter(|finding| !is_allowed(finding)).cloned().collect();
        if !refused.is_empty() {
            return Err(BlessError::Breaking(refused));
        }
        if !unused.is_empty() {
            return Err(BlessError::Unused(unused));
        }
        self.accepted.extend(allowances.iter().map(|allowance| AcceptedBreak {
            rule: allowance.rule,
            path: allowance.path.clone(),
            reason: allowance.reason.clone(),
            release: release.to_owned(),
        }));
        self.replace(contract, release);
        Ok(findings)
    }

    /// Makes `contract` the approved one of `release`. Also records what a contract does not say: the names of removed
    /// methods, and the release in which each method became deprecated.
    fn replace(&mut self, contract: Contract, release: &str) {
        if self.releases.last().is_none_or(|last| last != release) {
            self.releases.push(release.to_owned());
        }
        let old_names = names(&self.contract);
        self.reserved.extend(old_names.into_iter().filter(|name| contract.method(name).is_none()));
        // A name that was allowed to come back is in use again.
        self.reserved.retain(|name| contract.method(name).is_none());
        let methods = contract.services.iter().flat_map(|service| &service.methods);
        let deprecated = methods.filter(|method| method.deprecated.is_some()).map(|method| {
            let since = self.deprecated.get(&method.name).cloned();
            (method.name.clone(), since.unwrap_or_else(|| release.to_owned()))
        });
        self.deprecated = deprecated.collect();
        self.format = contract.format.max(CONTRACT_LOCK_FORMAT);
        self.contract = contract;
    }

    /// What a comparison needs beyond the two contracts: the reserved names, and for each deprecated method the number
    /// of releases in which it has been deprecated.
    fn history(&self) -> History {
        let releases_since = |since: &String| match self.releases.iter().position(|release| release == since) {
            Some(first) => self.releases.len() - first,
            None => 0,
        };
        let releases = self.deprecated.iter().map(|(name, since)| (name.clone(), releases_since(since)));
        History { deprecated_releases: releases.collect(), reserved: self.reserved.clone() }
    }
}

impl Allowance {
    /// Whether this allows the change of the finding.
    fn covers(&self, finding: &Finding) -> bool {
        self.rule == finding.rule && self.path == finding.path
    }
}

/// Every wire name of a contract.
fn names(contract: &Contract) -> Vec<String> {
    let methods = contract.services.iter().flat_map(|service| &service.methods);
    methods.flat_map(|method| method.names().map(str::to_owned)).collect()
}

impl FromStr for Allowance {
    type Err = String;

    /// Parses `R07:put.arguments.ttl`. The reason is not part of it.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (rule, path) = text
            .split_once(':')
            .filter(|(_, path)| !path.is_empty())
            .ok_or_else(|| format!("`{text}` is not a rule and a path, as in `R07:put.arguments.ttl`"))?;
        Ok(Self { rule: rule.parse()?, path: path.to_owned(), reason: String::new() })
    }
}

impl fmt::Display for Allowance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.rule, self.path)
    }
}

impl fmt::Display for BlessError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Breaking(findings) => {
                write!(f, "the contract has breaking changes; to accept them, add")?;
                let mut listed = BTreeSet::new();
                for finding in findings {
                    // One allowance covers all findings with the same rule and path.
                    let is_first = listed.insert((finding.rule, &finding.path));
                    if is_first {
                        write!(f, "\n  --allow '{}:{}' --reason \"...\"", finding.rule, finding.path)?;
                    }
                }
                Ok(())
            }
            Self::Unused(allowances) => {
                write!(f, "no breaking change needs")?;
                for allowance in allowances {
                    write!(f, "\n  --allow '{allowance}'")?;
                }
                Ok(())
            }
            Self::NoReason(allowance) => write!(f, "`--allow '{allowance}'` needs a `--reason`"),
        }
    }
}

impl std::error::Error for BlessError {}
