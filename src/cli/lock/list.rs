//! `traitwire lock --list`: the locks that are held or waited for.

use serde_json::json;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LockInfo, list_locks};

use super::command::own_failure;
use crate::cli::failure::Failure;
use crate::cli::output::{cell, print_line};

/// Prints a line for each lock whose name begins with `prefix`: its name, the token and the lease of its holder, and
/// the leases of its waiters. Without `json`, `-` stands for none.
pub(super) async fn print(kv: &ClusterKvClient, prefix: &str, json: bool) -> Result<u8, Failure> {
    for LockInfo { name, token, lease, waiters, .. } in list_locks(kv.stub(), prefix).await.map_err(own_failure)? {
        if json {
            print_line(json!({ "name": name, "token": token, "lease": lease, "waiters": waiters }))?;
            continue;
        }
        let joined = |numbers: &[u64]| match numbers {
            [] => "-".to_owned(),
            _ => numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
        };
        let token = joined(token.as_slice());
        let lease = joined(lease.as_slice());
        let waiters = joined(&waiters);
        print_line(format_args!("{}\t{token}\t{lease}\t{waiters}", cell(&name)))?;
    }
    Ok(0)
}
