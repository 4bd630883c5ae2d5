//! The settings of a node as `--check` prints them, and what its data directory says about them.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde_json::json;
use traitwire::Tls;

use super::Serve;
use crate::cli::failure::Failure;
use crate::cli::output::print_line;
use crate::rsm::NodeConfig;
use crate::storage::{IdentityFile, RealDisk, StorageError, wal};

/// Checks that this user can write to the data directory, or create it. Leaves nothing behind.
pub(super) fn check_writable(data: &Path) -> Result<(), Failure> {
    // This is the directory itself if it exists, and otherwise the nearest one above it that does.
    let existing = data.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
    // The temporary file disappears when it is dropped.
    if let Err(error) = tempfile::tempfile_in(existing) {
        let data = data.display();
        let existing = existing.display();
        let reason = error.kind();
        return Err(Failure::new(format!(
            "--data: {data}: cannot create files in {existing} ({reason}): name a directory that this user can write to"
        )));
    }
    Ok(())
}

/// The node and the cluster that a data directory belongs to, or `None` if it is new. The log names them too, in case
/// the identity file is lost.
pub(super) fn owner(data: &Path) -> Result<Option<(u64, String)>, Failure> {
    let disk = RealDisk::view(data);
    match IdentityFile::read(&disk) {
        Ok(Some(found)) => Ok(Some((found.node, found.cluster))),
        // Without an identity file, the log decides. If that cannot be read either, the directory counts as new.
        Ok(None) => Ok(wal::owner(&disk).ok().flatten().map(|owner| (owner.node, owner.cluster))),
        // A damaged file shows that the directory is not new, so it is an error unless the log names the owner.
        Err(damage @ StorageError::Damaged { .. }) => {
            let owner = wal::owner(&disk).ok().flatten().ok_or_else(|| Failure::new(damage))?;
            Ok(Some((owner.node, owner.cluster)))
        }
        Err(error) => Err(Failure::new(error)),
    }
}

/// The whole days until a certificate expires, and 0 after that.
fn days_left(expires: Option<SystemTime>) -> Option<u64> {
    let left = expires?.duration_since(SystemTime::now()).unwrap_or_default();
    Some(left.as_secs() / (24 * 60 * 60))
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
