//! The options of `serve` that `cluster` shares, and the parsers of both.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Value, json};
use traitwire::{AllowedHost, AllowedOrigin, HttpServer};

use crate::cli::application::application;
use crate::cli::arguments::{List, ListOf, bytes, items, seconds};
use crate::cli::logging::LogOptions;
use crate::core::LOG_CACHE_BYTES;
use crate::rsm::{RsmConfig, memory_limit};
use crate::url::ServerUrl;

/// The most threads for connections that a node starts without `--threads`.
const DEFAULT_THREADS_MAX: u64 = 16;

/// Each thread needs a stack and its own pages of the allocator, which the quota leaves no room for in a small node.
const MEMORY_PER_THREAD: u64 = 256 << 20;

/// Options that are the same for all nodes of a cluster. `cluster` passes them on to its nodes.
#[derive(clap::Args, Clone)]
pub(in crate::cli) struct NodeOptions {
    /// Take a snapshot once the log reaches this size, or later as --snapshot-ratio says. A random part of up to a
    /// quarter is subtracted, so that the nodes do not all take snapshots at once. With 0, the size of the log causes
    /// no snapshot; a node still takes those that it needs for other reasons, such as low disk space or changed tables.
    #[arg(long, value_name = "BYTES", value_parser = bytes::<usize>)]
    #[arg(default_value_t = RsmConfig::default().snapshot_log_bytes)]
    pub(super) snapshot_log_bytes: usize,
    /// Let the log grow to this many times the size of the last snapshot. A larger ratio makes writes to a large state
    /// faster, but needs more disk and a longer start.
    #[arg(long, value_name = "N", default_value_t = RsmConfig::default().snapshot_ratio)]
    pub(super) snapshot_ratio: usize,
    /// Keep this much of the log in memory, and at most a sixteenth of all memory. Older entries are read from the disk
    /// when they are needed.
    #[arg(long, value_name = "BYTES", value_parser = bytes::<usize>, default_value_t = LOG_CACHE_BYTES)]
    pub(super) log_cache_bytes: usize,
    /// Refuse writes that would make the state larger than this, such as 2GB; those that free space still work. The
    /// lowest quota of all nodes applies, and 0 means none. The default follows the memory that the node may use.
    #[arg(long, value_name = "BYTES", value_parser = bytes::<u64>)]
    pub(super) quota_bytes: Option<u64>,
    /// The number of threads for connections, up to 256. With 0, the main thread serves them beside consensus and
    /// commands. The default is 0 on one or two cores. Otherwise it is the number of usable cores minus one, but at
    /// most 16. A node never starts more than one per 256 MiB of memory, and logs the number.
    #[arg(id = "connection-threads", long = "threads", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(..=256))]
    threads: Option<u16>,
    /// Also offer the opt-in tools to assistants at /mcp, within each caller's permissions. These are the methods
    /// with `tool = "opt-in"`. Other tools are offered without this flag.
    #[arg(long = "mcp")]
    opt_in_tools: bool,
    /// Allow web pages of this origin to call the node, such as https://example.com. By default only the pages of the
    /// node itself are allowed. Can be repeated.
    #[arg(long, value_name = "ORIGIN,…", value_parser = ListOf(AllowedOrigin::from_str))]
    allow_origin: Vec<List<AllowedOrigin>>,
    /// Accept this host name in requests. By default, requests from web pages or to a loopback address must name an IP
    /// address, `localhost` or the host of a member. Can be repeated.
    #[arg(long, value_name = "HOST,…", value_parser = ListOf(AllowedHost::from_str))]
    allow_host: Vec<List<AllowedHost>>,
    /// Close a connection that has been idle for this long, by default 30s. Behind a load balancer, choose more than
    /// its own idle timeout, or it may send a call just as the node closes the connection.
    #[arg(id = "connection-idle-timeout", long = "idle-timeout", value_name = "TIME", value_parser = idle_timeout)]
    idle_timeout: Option<Duration>,
    /// How long a node waits for a leader's heartbeat before it starts an election. The actual time is random, between
    /// this and twice this, and longer if round trips to a quorum are slow.
    #[arg(long, value_name = "TIME", default_value = "200ms", value_parser = seconds)]
    pub(super) election_timeout: Duration,
    /// How often a leader sends a heartbeat. At most half the election timeout.
    #[arg(long, value_name = "TIME", default_value = "50ms", value_parser = seconds)]
    pub(super) heartbeat: Duration,
    /// Keep the cluster from raising its versions, so that you can still roll back to the previous binary. One node
    /// with this option is enough. Start it without the option once all nodes run the new binary well.
    #[arg(long)]
    pub(super) hold_version: bool,
    /// Allow this binary to drop the data of a table or another field that its state lacks, such as shop.notes. It is
    /// needed only if the node refuses to start without it. Can be repeated.
    #[arg(id = "dropped-fields", long = "drop-field", value_name = "NAME")]
    pub(super) dropped_fields: Vec<String>,
    /// Start although this binary replies or stores something else for the commands in the log than was recorded. That
    /// changes acknowledged data. Use it for one start, if no release gives the recorded results.
    #[arg(id = "accepts-changed-results", long = "accept-changed-results")]
    pub(super) accepts_changed_results: bool,
    #[command(flatten)]
    pub(in crate::cli) log: LogOptions,
}

impl NodeOptions {
    /// The options as arguments of `serve`.
    pub(in crate::cli) fn arguments(&self) -> Vec<OsString> {
        let time = |time: Duration| format!("{}ms", time.as_millis());
        let options = [
            ("--snapshot-log-bytes", self.snapshot_log_bytes.to_string()),
            ("--snapshot-ratio", self.snapshot_ratio.to_string()),
            ("--log-cache-bytes", self.log_cache_bytes.to_string()),
            ("--election-timeout", time(self.election_timeout)),
            ("--heartbeat", time(self.heartbeat)),
        ];
        let mut arguments: Vec<OsString> = Vec::new();
        for (name, value) in options {
            arguments.extend([name.into(), value.into()]);
        }
        if let Some(bytes) = self.quota_bytes {
            arguments.extend(["--quota-bytes".into(), bytes.to_string().into()]);
        }
        if self.hold_version {
            arguments.push("--hold-version".into());
        }
        if let Some(threads) = self.threads {
            arguments.push(format!("--{}={threads}", application().unclaimed_option_name("threads")).into());
        }
        if let Some(timeout) = self.idle_timeout {
            arguments
                .push(format!("--{}={}", application().unclaimed_option_name("idle-timeout"), time(timeout)).into());
        }
        if self.opt_in_tools {
            arguments.push(format!("--{}", application().unclaimed_option_name("mcp")).into());
        }
        if self.accepts_changed_results {
            arguments.push(format!("--{}", application().unclaimed_option_name("accept-changed-results")).into());
        }
        for name in &self.dropped_fields {
            arguments.push(format!("--{}={name}", application().unclaimed_option_name("drop-field")).into());
        }
        arguments.extend(self.log.arguments().into_iter().map(OsString::from));
        for origin in items(&self.allow_origin) {
            arguments.extend(["--allow-origin".into(), origin.to_string().into()]);
        }
        for host in items(&self.allow_host) {
            arguments.extend(["--allow-host".into(), host.to_string().into()]);
        }
        arguments
    }

    /// The options as `serve --check` prints them.
    pub(super) fn settings(&self) -> Value {
        json!({
            "snapshot_log_bytes": self.snapshot_log_bytes,
            "snapshot_ratio": self.snapshot_ratio,
            "log_cache_bytes": self.log_cache_bytes,
            "quota_bytes": self.quota_bytes,
            "threads": self.threads(),
            "idle_timeout_ms": self.idle_timeout.map(|timeout| timeout.as_millis()),
            "election_timeout_ms": self.election_timeout.as_millis(),
            "heartbeat_ms": self.heartbeat.as_millis(),
            "hold_version": self.hold_version,
            "drop_field": self.dropped_fields,
            "accept_changed_results": self.accepts_changed_results,
            "mcp": self.opt_in_tools,
            "allow_origin": items(&self.allow_origin).map(ToString::to_string).collect::<Vec<_>>(),
            "allow_host": items(&self.allow_host).map(ToString::to_string).collect::<Vec<_>>(),
        })
    }

    /// The number of threads for connections on this machine.
    pub(super) fn threads(&self) -> usize {
        // This knows the CPU quota of a control group.
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        thread_count(self.threads, cores, memory_limit()) as usize
    }

    /// Sets the idle timeout, and allows the listed origins and hosts, and the opt-in tools.
    pub(super) fn configure(&self, mut server: HttpServer) -> HttpServer {
        if let Some(timeout) = self.idle_timeout {
            server = server.change_limits(|limits| limits.header_timeout(timeout));
        }
        for origin in items(&self.allow_origin) {
            server = server.allow_origin(origin.clone());
        }
        for host in items(&self.allow_host) {
            server = server.allow_host(host.clone());
        }
        server.opt_in_tools(self.opt_in_tools)
    }
}

/// Parses `--idle-timeout`. The Rust client and the peers count on the default, so it can only be raised.
fn idle_timeout(text: &str) -> Result<Duration, String> {
    let timeout = seconds(text)?;
    let least = traitwire::Limits::default().header_timeout;
    if timeout < least {
        return Err(format!("write at least {least:?}"));
    }
    Ok(timeout)
}

/// The number of threads for connections; with 0, the main thread serves them. It is `wanted`, the value of
/// `--threads`, or by default the cores minus one, up to 16. Memory limits both: 1 GiB allows at most 4 threads.
fn thread_count(wanted: Option<u16>, cores: u64, memory: Option<u64>) -> u64 {
    let fit_in_memory = memory.unwrap_or(u64::MAX) / MEMORY_PER_THREAD;
    if let Some(wanted) = wanted {
        return u64::from(wanted).min(fit_in_memory);
    }
    // One core is left for the main thread.
    let threads = (cores - 1).min(DEFAULT_THREADS_MAX).min(fit_in_memory);
    // A single thread for connections would add the cost of crossing threads, and take on nearly all the work.
    if threads > 1 { threads } else { 0 }
}

/// Parses an entry of `--peers`.
pub(super) fn peer(text: &str) -> Result<(u64, ServerUrl), String> {
    let (id, url) = text.split_once('=').ok_or("write ID=URL, such as 1=http://127.0.0.1:7101")?;
    let valid = id.parse().ok().filter(|id| *id > 0);
    let id = valid.ok_or_else(|| format!("`{id}` is not a valid node id: write a whole number from 1"))?;
    Ok((id, url.parse().map_err(|error| format!("{error}"))?))
}

/// Refuses a new data directory whose name has quotes or spaces around it, which files of variables leave behind.
pub(super) fn data_directory(path: PathBuf) -> Result<PathBuf, &'static str> {
    let text = path.to_string_lossy();
    let is_padded = text.trim_matches(['"', '\'', ' ', '\t']) != text;
    if is_padded && !path.is_dir() {
        return Err("it has quotes or spaces around it: remove them, or create that directory if you mean it");
    }
    Ok(path)
}

/// Checks the value of `--listen`, as far as that is possible before its name is resolved.
pub(super) fn listen_address(text: &str) -> Result<String, String> {
    if text.parse::<SocketAddr>().is_err() {
        let (host, port) = text.rsplit_once(':').ok_or("write HOST:PORT, such as 127.0.0.1:7101")?;
        if host.is_empty() {
            return Err(format!("the host is missing: write 0.0.0.0{text} for all addresses, or 127.0.0.1{text}"));
        }
        if host.contains(['/', ':', '[', ' ']) {
            return Err(format!("`{host}` is not a valid host: write HOST:PORT, such as 127.0.0.1:7101"));
        }
        port.parse::<u16>().map_err(|_| format!("`{port}` is not a valid port: write a number from 0 to 65535"))?;
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_to_listen_on_are_checked() {
        for text in ["127.0.0.1:7101", "[::1]:0", "0.0.0.0:65535", "localhost:7101", "node-1.internal:1"] {
            assert_eq!(listen_address(text).as_deref(), Ok(text));
        }
        for text in ["", "7101", ":7101", "127.0.0.1", "localhost:", "a:65536", "a:-1", "a:x", "::1:7101", "http://a:1"]
        {
            assert!(listen_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_padded_data_directory_is_refused_unless_it_exists() {
        for text in ["\"/srv/tw\"", "'/srv/tw'", "/srv/tw ", " /srv/tw"] {
            assert!(data_directory(text.into()).is_err(), "{text}");
        }
        assert!(data_directory("/srv/my data".into()).is_ok());
        let existing = tempfile::Builder::new().suffix(" ").tempdir().unwrap();
        assert!(data_directory(existing.path().to_owned()).is_ok());
    }

    #[test]
    fn peers_are_checked() {
        assert_eq!(peer("7=http://a:1").map(|(id, url)| (id, url.to_string())), Ok((7, "http://a:1".to_owned())));
        for (text, reason) in [
            ("http://a:1", "write ID=URL"),
            ("0=http://a:1", "`0` is not a valid node id"),
            ("-1=http://a:1", "`-1` is not"),
            ("18446744073709551616=http://a:1", "is not a valid node id"),
            ("1=a:1", "no scheme"),
            ("1=http://a:1/;2=http://b:1/", "several URLs"),
            ("1=ftp://a:1", "`ftp` is not supported"),
        ] {
            let error = peer(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn the_default_threads_follow_the_cores_and_the_memory() {
        assert_eq!([1, 2, 3, 8, 64].map(|cores| thread_count(None, cores, None)), [0, 0, 2, 7, 16]);
        assert_eq!([256, 512, 1024].map(|mib| thread_count(None, 64, Some(mib << 20))), [0, 2, 4]);
    }

    #[test]
    fn memory_also_limits_the_option() {
        assert_eq!([192, 256, 4_096].map(|mib| thread_count(Some(4), 2, Some(mib << 20))), [0, 1, 4]);
    }
}
