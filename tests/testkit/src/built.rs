//! The programs of the build that a test belongs to.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// A program of the same build as the running test.
pub(crate) fn built(name: &str) -> PathBuf {
    let program = folder().join(name);
    assert!(program.exists(), "{} does not exist: run `cargo test --no-run`", program.display());
    program
}

/// An example of this workspace.
///
/// `cargo test --test NAME` builds no examples. So this function builds one that is missing, or older than its sources:
/// a test must not pass with the code of yesterday.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    static BUILDING: Mutex<()> = Mutex::new(());
    let _alone = BUILDING.lock().unwrap_or_else(PoisonError::into_inner);
    let folder = folder();
    let program = folder.join("examples").join(name);
    if !is_current(&program) {
        let profile = folder.file_name().filter(|name| *name != "debug").unwrap_or("test".as_ref());
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--quiet", "--example", name, "--profile"]).arg(profile);
        cargo.arg("--target-dir").arg(folder.parent().expect("a profile is in a target folder"));
        // Cargo describes the package to its tests. Build scripts watch some of those variables, and would run again.
        let is_about_package = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_about_package)) {
            cargo.env_remove(name);
        }
        let output = cargo.output().expect("cargo can be run");
        assert!(output.status.success(), "{name} cannot be built: {}", String::from_utf8_lossy(&output.stderr));
    }
    program
}

/// The folder of the profile. Tests are in its folder `deps`.
fn folder() -> PathBuf {
    let test = std::env::current_exe().expect("a test is a program");
    test.ancestors().nth(2).expect("a test is in a folder of the build").to_owned()
}

/// Whether a program is newer than all the sources that cargo has listed beside it.
fn is_current(program: &Path) -> bool {
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let (Some(built), Ok(rule)) = (modified(program), std::fs::read_to_string(program.with_extension("d"))) else {
        return false;
    };
    // A rule for `make`, in which a backslash protects a space.
    let rule = rule.replace("\\ ", "\0");
    let mut sources = rule.split_whitespace().skip(1).map(|source| source.replace('\0', " "));
    sources.all(|source| modified(Path::new(&source)).is_some_and(|changed| changed <= built))
}
