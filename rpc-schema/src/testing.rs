//! Assertions for the tests of an application: its exported documents are fresh, and its contract is the approved one.
//!
//! ```no_run
//! # use traitwire_schema::ServiceDescriptor;
//! # static SERVICES: &[&ServiceDescriptor] = &[];
//! use traitwire_schema::testing::{assert_contract_is_kept, assert_documents_are_fresh};
//!
//! #[test]
//! fn the_services_keep_their_promises() {
//!     assert_documents_are_fresh(SERVICES, "schemas");
//!     assert_contract_is_kept(SERVICES, "rpc.lock.json");
//! }
//! ```
//!
//! Paths are relative to the directory of the package, in which cargo runs its tests. The messages of these assertions
//! name commands of an application that has the command `schema`, which the feature `cli` of the crate `traitwire`
//! provides.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::diff::{Report, Style};
use crate::{BlessError, Catalogue, Contract, ContractLock, key_kind};

/// The command that fixes what an assertion reports.
const COMMAND: &str = "cargo run -- schema";

/// Checks that `directory` contains the current documents of the services, as `schema export DIR` writes them, and no
/// documents of methods and types that no longer exist.
///
/// # Panics
/// Panics if a document is missing, differs, or describes nothing anymore.
#[track_caller]
pub fn assert_documents_are_fresh(services: impl TryInto<Catalogue, Error: Display>, directory: impl AsRef<Path>) {
    assert_documents_are_fresh_except(services, directory, &[]);
}

/// Panics unless `directory` has the files that `schema export` would write now, and no obsolete ones. The `ignored`
/// paths, relative to `directory`, are not checked. For this project's own tests.
#[doc(hidden)]
#[track_caller]
pub fn assert_documents_are_fresh_except(
    services: impl TryInto<Catalogue, Error: Display>,
    directory: impl AsRef<Path>,
    ignored: &[&str],
) {
    let directory = directory.as_ref();
    let files = catalogue(services).files();
    let is_stale = |(path, text): &&(String, String)| {
        fs::read_to_string(directory.join(path)).ok().as_deref() != Some(text.as_str())
    };
    let checked = files.iter().filter(|(path, _)| !ignored.contains(&path.as_str()));
    let stale: Vec<_> = checked.filter(is_stale).map(|(path, _)| directory.join(path)).collect();
    assert!(
        stale.is_empty(),
        "these API descriptions are missing or out of date:{}\nrun `{COMMAND} export {}`",
        list(&stale),
        directory.display()
    );
    let fresh: BTreeSet<_> = files.iter().map(|(path, _)| directory.join(path)).collect();
    // Only these subdirectories are searched, since an export writes no others.
    let mut found: Vec<_> = entries(directory).filter(|path| path.is_file()).collect();
    for subdirectory in ["types", "grpc"] {
        found.extend(files_below(&directory.join(subdirectory)));
    }
    let is_ignored = |path: &PathBuf| ignored.iter().any(|name| *path == directory.join(name));
    let obsolete: Vec<_> = found.into_iter().filter(|path| !fresh.contains(path) && !is_ignored(path)).collect();
    assert!(obsolete.is_empty(), "these files describe no method or type of the services: delete{}", list(&obsolete));
}

/// Checks that the contract of the services is the one in the file `lock`, which `schema bless` writes.
///
/// # Panics
/// Panics if the contract has changed, or if the lock cannot be read. The message lists the changes that break a
/// promise of compatibility.
#[track_caller]
pub fn assert_contract_is_kept(services: impl TryInto<Catalogue, Error: Display>, lock: impl AsRef<Path>) {
    let path = lock.as_ref().display();
    let bless = format!("{COMMAND} bless --lock {path}");
    let mut lock = read_lock(lock.as_ref());
    let catalogue = catalogue(services);
    let own = Contract::new(&catalogue);
    let has_changed = !is_recorded(&own, &lock.contract);
    // This only changes the lock in memory. Without allowances, it fails if any change is breaking.
    if let Err(refusal) = lock.bless(own, "", &[]) {
        let report = match &refusal {
            BlessError::Breaking(findings) => Report::new(findings).text(Style::Plain),
            BlessError::Unused(_) | BlessError::NoReason(_) => String::new(),
        };
        // The refusal ends with the arguments to add, and `to` continues that sentence.
        panic!("{report}{refusal}\nto `{bless}`");
    }
    assert!(!has_changed, "the contract has compatible changes that {path} lacks: run `{bless}`");
    // The files of numbers pin the Protobuf field numbers of gRPC services. `schema bless` writes them too.
    let stale = catalogue.stale_numbers().unwrap_or_else(|error| panic!("{error}"));
    let stale: Vec<_> = stale.into_iter().map(|(path, _)| path).collect();
    assert!(stale.is_empty(), "these files of numbers are out of date:{}\nrun `{bless}`", list(&stale));
}

/// Whether `locked` records the contract `own`. The lock of an earlier release has no kinds of table keys. It still
/// counts, so that a test does not fail only because Traitwire was upgraded.
fn is_recorded(own: &Contract, locked: &Contract) -> bool {
    let mut without_kinds = own.clone();
    without_kinds.types.values_mut().for_each(remove_key_kinds);
    if without_kinds.types != own.types {
        // The fingerprint covers the kinds.
        without_kinds.fingerprint.clone_from(&locked.fingerprint);
    }
    locked == own || *locked == without_kinds
}

fn remove_key_kinds(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|name, _| name != key_kind::KEYWORD);
            members.values_mut().for_each(remove_key_kinds);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_key_kinds),
        _ => {}
    }
}

#[track_caller]
fn read_lock(path: &Path) -> ContractLock {
    let name = path.display();
    let text = match crate::text::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            panic!("there is no lock file {name}: create it with `{COMMAND} bless --lock {name}`")
        }
        Err(error) => panic!("cannot read {name}: {error}"),
    };
    let document = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{name} is not JSON: {error}"));
    ContractLock::from_json(&document).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// All files in a directory and in those inside it.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let (subdirectories, mut files): (Vec<_>, Vec<_>) = entries(directory).partition(|path| path.is_dir());
    for subdirectory in &subdirectories {
        files.extend(files_below(subdirectory));
    }
    files
}

/// The paths in a directory, without those that cannot be read. A missing directory has none.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path()))
}

#[track_caller]
fn catalogue(services: impl TryInto<Catalogue, Error: Display>) -> Catalogue {
    services.try_into().unwrap_or_else(|error| panic!("{error}"))
}

/// The paths, each on a line of its own.
fn list(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| format!("\n  {}", path.display())).collect()
}
