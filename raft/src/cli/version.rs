//! `version`: what programs of different versions have to agree on.

use serde_json::json;
use traitwire_schema::Catalogue;

use super::application::{Service, application};
use super::failure::Failure;
use super::output::print_line;
use crate::PROTOCOL;
use crate::program_name::program_name;
use crate::services::rsm::VersionInfo;

/// Print the version of this binary.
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
        let version = application().version;
        if !self.json {
            print_line(format_args!("{} {version}", program_name()))?;
            return Ok(0);
        }
        let fingerprint = Catalogue::new(&application().services[..]).map_err(Failure::new)?.fingerprint();
        let range = |it: VersionInfo| json!({ "name": it.name, "oldest": it.oldest, "newest": it.newest });
        let versions: Vec<_> = service.versions().into_iter().map(range).collect();
        print_line(
            json!({ "version": version, "protocol": PROTOCOL, "fingerprint": fingerprint, "versions": versions }),
        )?;
        Ok(0)
    }
}
