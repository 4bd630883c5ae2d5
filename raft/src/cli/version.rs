//! `version`: what binaries of different releases have to agree on.

use serde_json::json;
use traitwire_schema::Catalogue;

use super::application::{Service, application};
use super::failure::Failure;
use super::output::print_line;
use crate::PROTOCOL;
use crate::program_name::program_name;
use crate::services::rsm::VersionInfo;

/// What a test build says about itself, and `None` in any other build.
///
/// Cargo unifies the features of all packages that it builds together, and a plain `cargo build` in the repository
/// includes the simulator. That is how `cargo run` and `cargo test` share one build, and features cannot depend on the
/// profile. Only the simulator asks for `bugs`, so this feature stands for all that it brings.
pub(super) const TEST_BUILD: Option<&str> = if cfg!(feature = "bugs") {
    Some("test build with inactive seeded bugs and Tokio's test clock; for production, use `cargo install --path .`")
} else {
    None
};

/// The version for people. It stays on one line and begins with the number, which scripts cut out.
pub(super) fn version_text() -> String {
    let version = application().version;
    match TEST_BUILD {
        Some(notice) => format!("{version} ({notice})"),
        None => version.to_owned(),
    }
}

/// Print the version of this binary.
///
/// A binary that was built together with Traitwire's tests says that it is a test build; with --json, in `test_build`.
///
/// With --json, also the protocol between nodes, the fingerprint of all services, and the oldest and the newest version
/// of each service and of Traitwire itself (`rsm`). Nodes of one cluster should have the same ones, except
/// during an upgrade.
///
/// Exit codes: 0 printed; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Version {
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl Version {
    pub(super) fn run(self, service: &dyn Service) -> Result<u8, Failure> {
        if !self.json {
            print_line(format_args!("{} {}", program_name(), version_text()))?;
            return Ok(0);
        }
        // A hash of the descriptions of all services, by which two binaries can be compared.
        let fingerprint = Catalogue::new(&application().services[..]).map_err(Failure::new)?.fingerprint();
        let range = |info: VersionInfo| json!({ "name": info.name, "oldest": info.oldest, "newest": info.newest });
        let versions: Vec<_> = service.versions().into_iter().map(range).collect();
        print_line(json!({
            "version": application().version,
            "protocol": PROTOCOL,
            "fingerprint": fingerprint,
            "versions": versions,
            "test_build": TEST_BUILD,
        }))?;
        Ok(0)
    }
}
