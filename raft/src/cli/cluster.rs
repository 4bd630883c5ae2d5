//! `cluster`: runs a cluster on this machine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::application::{settings_as_arguments, variable_prefix};
use super::child::{Child, ExitedNode, Nodes};
use super::credentials::Credentials;
use super::failure::Failure;
use super::output::{note, print_text};
use super::serve::NodeOptions;
use super::signals::{Signals, stdin_closed};

/// The delay before a node that has exited is restarted. It doubles each time the node exits soon after its start.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The longest delay.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);

/// A node that has run for this long is restarted with the first delay again.
const STEADY_AFTER: Duration = Duration::from_secs(30);

/// The subdirectory of the data directory that holds the certificates and the tokens.
const CERTIFICATES: &str = "certs";

/// Run a cluster on this machine, for development.
///
/// Each node is a process. Ctrl-C, SIGTERM, SIGHUP or SIGQUIT stops the cluster; a second signal kills the nodes. They
/// also stop if this process is killed. The data is kept, and the next start continues with it.
///
/// A node that exits by itself is restarted after one second. If it keeps exiting, the delay grows to up to 30 seconds.
/// The other nodes are not affected.
///
/// Node N keeps its data in DIR/node-N and writes its log to DIR/node-N.log. RUST_LOG applies to all nodes.
///
/// Exit codes: 0 after a signal; 1 a node cannot be started at first, or all nodes have exited; 2 wrong usage.
#[derive(clap::Args)]
pub(super) struct Cluster {
    /// The number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=15))]
    nodes: u64,
    /// The directory for the data and the logs of all nodes.
    #[arg(long, value_name = "DIR", default_value = "./traitwire-data")]
    data: PathBuf,
    /// The port of the first node. The other nodes use the ports after it.
    #[arg(long, default_value_t = 7101, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Use TLS, and require a certificate or a token for every call. Creates both for an admin in DIR/certs, and prints
    /// how to use them. Later starts need not repeat this option.
    #[arg(long)]
    secure: bool,
    /// Do not restart nodes that have exited.
    #[arg(long)]
    no_restart: bool,
    /// Stop when standard input is closed, which also happens when the process at its other end has exited.
    #[arg(long)]
    stop_with_stdin: bool,
    #[command(flatten)]
    pub(super) node: NodeOptions,
}

impl Cluster {
    /// Starts the nodes, and supervises them until a signal arrives, standard input closes, or all have exited. Returns
    /// the exit code.
    pub(super) async fn run(self) -> Result<u8, Failure> {
        let ports = self.ports()?;
        let mut signals = Signals::new().map_err(Failure::new)?;
        // Without `--stop-with-stdin`, this future never completes.
        let closed = stdin_closed(self.stop_with_stdin).map_err(Failure::new)?;
        let directory = self.data.join(CERTIFICATES);
        // A cluster that had certificates goes on with them.
        let is_secure = self.secure || directory.exists();
        let credentials = if is_secure { Some(Credentials::create(&directory, self.nodes)?) } else { None };
        // Every node gets the node options and the application's settings that this command was given.
        let arguments = self.node.arguments().into_iter().chain(settings_as_arguments()).collect();
        let mut nodes = tokio::select! {
            nodes = Nodes::start(&ports, &self.data, arguments, credentials.clone()) => nodes?,
            signal = signals.next() => return Ok(signal.exit_code()),
        };
        // Lines for a shell, which set the variables with the admin's certificate.
        let exports = credentials.as_ref().map(Credentials::exports).unwrap_or_default();
        // The cluster runs even if nobody reads these lines.
        let _ = print_text(format_args!("export {}_ENDPOINTS={}\n{exports}", variable_prefix(), nodes.endpoints()));
        for (id, child) in nodes.running() {
            note(started(&nodes, id, child));
        }
        if let Some(credentials) = credentials
            && let Some(url) = nodes.urls().next()
        {
            note(credentials.instructions(&url));
        }
        tokio::select! {
            // This ends only if all nodes have exited. The other two go on to stop the nodes gracefully.
            down = self.supervise(&mut nodes) => return Err(down),
            _ = signals.next() => {}
            () = closed => {}
        }
        tokio::select! {
            stopped = nodes.stop() => stopped.map(|()| 0),
            // Dropping the nodes kills them.
            signal = signals.next() => Ok(signal.exit_code()),
        }
    }

    /// The port of each node.
    fn ports(&self) -> Result<Vec<u16>, Failure> {
        let last = u64::from(self.port) + self.nodes - 1;
        let Ok(last) = u16::try_from(last) else {
            let message = format!("--port {} is too high for {} nodes: the last port is 65535", self.port, self.nodes);
            return Err(Failure::usage(message));
        };
        Ok((self.port..=last).collect())
    }

    /// Reports and restarts nodes that have exited. Returns once none is left.
    async fn supervise(&self, nodes: &mut Nodes) -> Failure {
        let mut restarts = Restarts::default();
        loop {
            if restarts.starting.is_empty() && nodes.running().next().is_none() {
                return Failure::new("all nodes have exited");
            }
            tokio::select! {
                ExitedNode { id, message } = nodes.next_exited() => {
                    note(message);
                    if self.no_restart {
                        note(format_args!("node {id} is not restarted (--no-restart)"));
                    } else {
                        restarts.schedule(nodes, id);
                    }
                }
                // A restart has ended, with the running process or with the reason why it has not started.
                Some(Ok((id, child))) = restarts.starting.join_next() => match child {
                    Ok(child) => {
                        note(started(nodes, id, &child));
                        nodes.add(id, child);
                    }
                    Err(failure) => {
                        note(format_args!("node {id}: {failure}"));
                        restarts.schedule(nodes, id);
                    }
                },
            }
        }
    }
}

/// The nodes that are being restarted. Dropping this kills them.
#[derive(Default)]
struct Restarts {
    starting: JoinSet<(u64, Result<Child, Failure>)>,
    /// The time of each node's last restart, and the delay before it.
    last: BTreeMap<u64, (Instant, Duration)>,
}

impl Restarts {
    /// Starts a node again after a delay: 1 s, then 2 s, 4 s and so on up to 30 s while it keeps exiting. `last` has
    /// the time and the delay of its previous restart. If that is at least `STEADY_AFTER` ago, the delay is 1 s again.
    fn schedule(&mut self, nodes: &Nodes, id: u64) {
        let now = Instant::now();
        let delay = match self.last.get(&id) {
            Some((at, delay)) if now.saturating_duration_since(*at) < STEADY_AFTER => {
                (*delay * 2).min(RESTART_DELAY_MAX)
            }
            Some(_) | None => RESTART_DELAY,
        };
        self.last.insert(id, (now + delay, delay));
        note(format_args!("node {id} restarts in {delay:?}"));
        // The process starts only when this future is awaited.
        let start = nodes.start_node(id);
        self.starting.spawn(async move {
            sleep(delay).await;
            (id, start.await)
        });
    }
}

/// The line that announces a node.
fn started(nodes: &Nodes, id: u64, child: &Child) -> String {
    format!("node {id} (pid {}) listens at {}; log: {}", child.pid(), child.url(), nodes.log(id).display())
}
