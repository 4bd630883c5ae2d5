//! `traitwire version`: what programs of different versions have to agree on.

use serde_json::json;
use traitwire_kv::index::SERVICES;
use traitwire_kv::kv_raft::raft::PROTOCOL;
use traitwire_kv::kv_raft::server::KvMachine;
use traitwire_kv::services::rsm::VersionInfo;
use traitwire_raft::rsm::program_versions;
use traitwire_schema::Catalogue;

use super::failure::Failure;
use super::output::print_line;

/// Print the version of this program.
///
/// With --json, also the protocol between nodes, the fingerprint of all services, and the oldest and the newest version
/// of the store (`Kv`) and of the machinery below it (`rsm`). Nodes of one cluster should have the same ones, except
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
    pub(super) fn run(self) -> Result<u8, Failure> {
        let version = env!("CARGO_PKG_VERSION");
        if !self.json {
            print_line(format_args!("traitwire {version}"))?;
            return Ok(0);
        }
        let fingerprint = Catalogue::new(SERVICES).map_err(Failure::new)?.fingerprint();
        let range = |it: VersionInfo| json!({ "name": it.name, "oldest": it.oldest, "newest": it.newest });
        let versions: Vec<_> = program_versions::<KvMachine>().into_iter().map(range).collect();
        print_line(
            json!({ "version": version, "protocol": PROTOCOL, "fingerprint": fingerprint, "versions": versions }),
        )?;
        Ok(0)
    }
}
