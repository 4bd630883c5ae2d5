//! The service index for build scripts. It finds every annotated trait below a module, checks that their names do not
//! collide, which no macro can see, and generates a static list of all descriptors.
//!
//! ```no_run
//! // build.rs
//! use std::process::ExitCode;
//!
//! fn main() -> ExitCode {
//!     traitwire_schema::codegen::index::build("src/services/mod.rs", "crate::services", &[])
//! }
//! ```
//!
//! ```ignore
//! // src/lib.rs
//! pub mod index {
//!     include!(concat!(env!("OUT_DIR"), "/service_index.rs"));
//! }
//! ```
//!
//! The scan follows `mod name;`, `#[path]` and inline modules, with their `#[cfg]`s. It recognizes `#[service]` by the
//! last segment of its path, ignores function bodies and macros, and does not evaluate `#[cfg]`. Two services with the
//! same wire name collide unless their conditions are `#[cfg(x)]` and `#[cfg(not(x))]`. If the file of a module is
//! missing, that is an error unless the module has a `#[cfg]`.
//!
//! A trait with errors is left out: the macro reports them with better places than a build script can.

mod collisions;
mod render;
mod scan;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use syn::Attribute;

use super::model::Service;
use crate::SchemaError;

/// A whole build script: scans `root`, which is the module `module`, and writes the index to `service_index.rs` in
/// `OUT_DIR`. The index includes those of other crates, given by their paths, such as `traitwire_raft::index`.
///
/// Problems are printed to standard error, with their places, and fail the build.
pub fn build(root: &str, module: &str, others: &[&str]) -> ExitCode {
    println!("cargo:rerun-if-changed=build.rs");
    let index = match ServiceIndex::scan(root, module) {
        Ok(index) => others.iter().fold(index, |index, path| index.with_index(path)),
        Err(errors) => {
            for error in errors {
                eprintln!("error: {error}");
            }
            return ExitCode::FAILURE;
        }
    };
    for file in index.files() {
        println!("cargo:rerun-if-changed={}", file.display());
    }
    let Some(out_dir) = std::env::var_os("OUT_DIR") else {
        eprintln!("error: OUT_DIR is not set: this must run in a build script");
        return ExitCode::FAILURE;
    };
    let file = PathBuf::from(out_dir).join("service_index.rs");
    if let Err(error) = std::fs::write(&file, index.render()) {
        eprintln!("error: {}: {error}", file.display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// All annotated traits below a module.
#[derive(Debug)]
pub struct ServiceIndex {
    services: Vec<IndexedService>,
    files: Vec<PathBuf>,
    /// The paths of the indexes of other crates.
    others: Vec<String>,
}

/// An annotated trait and its place.
#[derive(Debug)]
struct IndexedService {
    service: Service,
    /// The path of its module: `crate::services::kv`.
    module: String,
    /// The conditions of the trait and of all modules around it.
    cfgs: Vec<Attribute>,
    file: PathBuf,
    line: usize,
}

impl ServiceIndex {
    /// Scans `root`, a file or a directory with a `mod.rs`, which is the module `module`, such as `crate::services`.
    ///
    /// # Errors
    /// Fails with all errors: files that cannot be read or parsed, private services, and names that two services claim.
    pub fn scan(root: impl AsRef<Path>, module: &str) -> Result<Self, Vec<SchemaError>> {
        let root = root.as_ref();
        let file = if root.is_dir() { root.join("mod.rs") } else { root.to_owned() };
        let (index, mut errors) = scan::scan(&file, module);
        errors.extend(collisions::check(&index.services));
        if errors.is_empty() { Ok(index) } else { Err(errors) }
    }

    /// Adds the services of another crate, given the path of its index, such as `traitwire_raft::index`. They follow
    /// those of this crate. If services of two crates claim the same name, the application does not compile.
    #[must_use]
    pub fn with_index(mut self, path: &str) -> Self {
        self.others.push(path.to_owned());
        self
    }

    /// The index as Rust source, to be included in a module that can access all services: the list `SERVICES`, and for
    /// each service an assertion that the macro has read the same trait.
    pub fn render(&self) -> String {
        render::render(&self.services, &self.others)
    }

    /// The files that were read, for `cargo:rerun-if-changed`.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }
}

impl IndexedService {
    /// The place of the trait: `src/services/kv.rs:9`.
    fn place(&self) -> String {
        self.place_of(self.line)
    }

    /// The place of one of its lines.
    fn place_of(&self, line: usize) -> String {
        format!("{}:{line}", self.file.display())
    }
}
