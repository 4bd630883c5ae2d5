//! Reports when the certificates or the tokens of a node are not what its operator believes them to be.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use traitwire::{HttpServer, Probe, Tls};

use super::tokens::TokenStatus;
use crate::RaftHandle;

/// How often the problems of the node are brought up to date.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Makes an expired certificate and each failed reload a problem of the node, by a task that never ends.
///
/// Only an expired certificate also fails the returned server's readiness: no new caller can reach it. After a failed
/// reload it serves as before, and a file that is wrong on all nodes must not take them all out of a load balancer.
pub(super) fn watch(
    server: HttpServer,
    tls: Option<Tls>,
    tokens: Option<Arc<TokenStatus>>,
    raft: Option<Arc<RaftHandle>>,
) -> HttpServer {
    // A node has tokens only beside certificates.
    let Some(tls) = tls else { return server };
    if let Some(raft) = raft {
        tokio::spawn(report_problems(tls.clone(), tokens, raft));
    }
    server.health_check(Probe::Ready, "certificate", move || check_expiry(&tls))
}

async fn report_problems(tls: Tls, tokens: Option<Arc<TokenStatus>>, raft: Arc<RaftHandle>) {
    // `Some` reports the problem, and `None` clears it.
    let set = |name, text| raft.problems().set_named(raft.id(), name, text);
    loop {
        set("certificate", check_expiry(&tls).err());
        set("tls", tls.reload_error().map(|cause| failed_reload("certificates", &cause)));
        let token_error = tokens.as_ref().and_then(|tokens| tokens.reload_error());
        set("tokens", token_error.map(|cause| failed_reload("tokens", &cause)));
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn failed_reload(what: &str, cause: &str) -> String {
    format!(
        "the {what} cannot be reloaded ({cause}): the node keeps the old ones, so revoking has no effect, and its next \
         start would fail"
    )
}

fn check_expiry(tls: &Tls) -> Result<(), String> {
    if tls.expires().is_some_and(|time| time < SystemTime::now()) {
        return Err("the certificate of this node has expired: renew it".to_owned());
    }
    Ok(())
}
