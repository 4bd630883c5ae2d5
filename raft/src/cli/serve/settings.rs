//! The settings of a node as `--check` prints them, and their environment variables.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde_json::json;
use traitwire::Tls;

use super::Serve;
use crate::cli::failure::Failure;
use crate::cli::output::print_line;
use crate::rsm::NodeConfig;
use crate::storage::{IdentityFile, RealDisk, StorageError, wal};

/// Checks that this user can write to the data folder, or create it. Leaves nothing behind.
pub(super) fn check_writable(data: &Path) -> Result<(), Failure> {
    let existing = data.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
    tempfile::tempfile_in(existing).map(drop).map_err(|error| {
        let (data, existing, reason) = (data.display(), existing.display(), error.kind());
        Failure::new(format!(
            "--data: {data}: cannot create files in {existing} ({reason}): name a directory that this user can write to"
        ))
    })
}

/// The node and the cluster that a data folder belongs to. The log names them too, in case the identity is lost.
pub(super) fn owner(data: &Path) -> Result<Option<(u64, String)>, Failure> {
    let disk = RealDisk::view(data);
    match IdentityFile::read(&disk) {
        Ok(Some(found)) => Ok(Some((found.node, found.cluster))),
        Ok(None) => Ok(wal::owner(&disk).ok().flatten().map(|owner| (owner.node, owner.cluster))),
        Err(damage @ StorageError::Damaged { .. }) => {
            let owner = wal::owner(&disk).ok().flatten().ok_or_else(|| Failure::new(damage))?;
            Ok(Some((owner.node, owner.cluster)))
        }
        Err(error) => Err(Failure::new(error)),
    }
}

fn days_left(expires: Option<SystemTime>) -> Option<u64> {
    Some(expires?.duration_since(SystemTime::now()).unwrap_or_default().as_secs() / (24 * 60 * 60))
}

impl Serve {
    /// Prints the settings as they would be in effect.
    pub(super) fn print_settings(&self, config: &NodeConfig, tls: Option<&Tls>) -> Result<(), Failure> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let settings = json!({
            "id": config.id,
            "cluster": config.cluster,
            "listen": self.listen,
            "metrics_listen": self.metrics_listen,
            "data": (!self.memory).then(|| config.data.display().to_string()),
            "peers": config.peers,
            "bootstrap": config.bootstrap,
            "join": self.join.as_ref().map(ToString::to_string),
            "certificate": tls.map(|tls| json!({
                "file": path(&self.certificates.cert),
                "names": tls.uris(),
                "days_left": days_left(tls.expires()),
                "authority_days_left": days_left(tls.authorities_expire()),
                "authorities": tls.authority_count(),
                "revoked": tls.revoked_count(),
                "client_auth": format!("{:?}", self.client_auth()).to_lowercase(),
            })),
            "tokens": path(&self.tokens),
            "insecure": self.insecure,
            "options": self.options.settings(),
        });
        print_line(format_args!("{settings:#}"))
    }
}
