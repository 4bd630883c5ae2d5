//! Reports when the certificates or the tokens of a node are not what its operator believes them to be.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use traitwire::log::Excerpt;
use traitwire::{HttpServer, Probe, Tls};

use super::tokens::TokenStatus;
use crate::RaftHandle;

/// How often the problems of the node are brought up to date.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a secured node has read from its files.
pub(super) struct Safeguards {
    pub(super) tls: Tls,
    /// The host at which the other nodes call this one, if its settings reveal that.
    pub(super) host: Option<String>,
    pub(super) tokens: Option<Arc<TokenStatus>>,
}

impl Safeguards {
    /// Makes a useless certificate and each failed reload a problem of the node, by a task that never ends.
    ///
    /// Only an expired certificate also fails the returned server's readiness: no new caller can reach it. After a
    /// failed reload it serves as before, and a file that is wrong on all nodes must not take them all out of a load
    /// balancer.
    pub(super) fn watch(self, server: HttpServer, raft: Option<Arc<RaftHandle>>) -> HttpServer {
        let tls = self.tls.clone();
        if let Some(raft) = raft {
            tokio::spawn(self.report_problems(raft));
        }
        server.health_check(Probe::Ready, "certificate", move || check_expiry(&tls))
    }

    async fn report_problems(self, raft: Arc<RaftHandle>) {
        // A node may be called by another name than it listens on, so only a renewal that loses the host is a problem.
        let certified_host = self.host.as_deref().filter(|host| self.tls.is_valid_for(host));
        // `Some` reports the problem, and `None` clears it.
        let set = |name, text| raft.problems().set_named(raft.id(), name, text);
        loop {
            set("certificate", check_certificate(&self.tls, certified_host).err());
            set("tls", self.tls.reload_error().map(|cause| failed_reload("certificates", &cause)));
            let token_error = self.tokens.as_ref().and_then(|tokens| tokens.reload_error());
            set("tokens", token_error.map(|cause| failed_reload("tokens", &cause)));
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Checks that others can open connections to this node. Those that are open hide such a fault until the next restart.
fn check_certificate(tls: &Tls, host: Option<&str>) -> Result<(), String> {
    check_expiry(tls)?;
    if let Some(host) = host
        && !tls.is_valid_for(host)
    {
        return Err(format!(
            "the certificate of this node is not valid for {}: renew it with that host",
            Excerpt(host)
        ));
    }
    tls.check_as_peer().map_err(|error| format!("the certificate of this node is refused: {error}"))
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
