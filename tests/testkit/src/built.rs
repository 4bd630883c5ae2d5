//! The binaries of the build that a test belongs to.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

/// A binary of the same build as the running test.
pub(crate) fn built(name: &str) -> PathBuf {
    let binary = profile_directory().join(name);
    assert!(binary.exists(), "{} does not exist: run `cargo test --no-run`", binary.display());
    binary
}

/// An example of this workspace.
///
/// `cargo test --test NAME` builds no examples. So this function builds one that is missing, or older than its sources:
/// a test must not pass with outdated code.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    // If several tests need the same example, one builds it and the others wait here.
    static CHECKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut checked = CHECKED.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = profile_directory();
    let binary = directory.join("examples").join(name);
    if !checked.contains(name) {
        // The deep tier shares its directory with the plain build, and only cargo knows which has made the binary.
        if is_deep() || !is_up_to_date(&binary) {
            build_example(name, &directory);
        }
        checked.insert(name.to_owned());
    }
    binary
}

/// Whether this test runs in the deep tier, whose build is optimized.
fn is_deep() -> bool {
    std::env::var_os("TRAITWIRE_TEST_DEEP").is_some()
}

fn build_example(name: &str, profile_directory: &Path) {
    // The profile `test` builds into `debug`. Other directories have the name of their profile.
    let profile = match profile_directory.file_name() {
        Some(directory_name) if directory_name != "debug" => directory_name,
        _ => OsStr::new("test"),
    };
    let target_directory = profile_directory.parent().expect("a profile is in a target directory");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--example", name]);
    cargo.arg("--profile").arg(profile);
    cargo.arg("--target-dir").arg(target_directory);
    if is_deep() {
        cargo.args(["--config", concat!(env!("CARGO_MANIFEST_DIR"), "/../../.cargo/deep.toml")]);
    }
    // Cargo describes the package to its tests. Build scripts watch some of those variables, and would run again.
    for (variable, _) in std::env::vars_os() {
        if variable.to_str().is_some_and(describes_package) {
            cargo.env_remove(variable);
        }
    }
    let output = cargo.output().expect("cargo can be run");
    assert!(output.status.success(), "{name} cannot be built: {}", String::from_utf8_lossy(&output.stderr));
}

fn describes_package(variable: &str) -> bool {
    variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_MANIFEST_")
}

/// The directory of the profile, such as `target/debug`. Tests are in its subdirectory `deps`.
fn profile_directory() -> PathBuf {
    let test = std::env::current_exe().expect("a test is a binary");
    test.ancestors().nth(2).expect("a test is in a directory of the build").to_owned()
}

/// Whether a binary is at least as new as all the sources that cargo has listed beside it, in `NAME.d`.
fn is_up_to_date(binary: &Path) -> bool {
    let Some(built_at) = modified_at(binary) else {
        return false;
    };
    let Ok(rule) = std::fs::read_to_string(binary.with_extension("d")) else {
        return false;
    };
    // The file is a rule for `make`, `BINARY: SOURCE SOURCE ...`, with a backslash before each space in a path. No path
    // contains a NUL, so that stands in for those spaces while we split.
    let rule = rule.replace("\\ ", "\0");
    let mut sources = rule.split_whitespace().skip(1).map(|source| source.replace('\0', " "));
    sources.all(|source| modified_at(Path::new(&source)).is_some_and(|changed_at| changed_at <= built_at))
}

fn modified_at(path: &Path) -> Option<SystemTime> {
    path.metadata().ok()?.modified().ok()
}
