//! The manual of the commands that every node has. Their examples are in `examples.txt`.

use crate::cli::manual::{GET_STARTED, Group, Heading, Manual, OTHER_COMMANDS, USUAL};

pub(super) const ABOUT_VARIABLES: &str = "Every option has an environment variable, which `--help` of its command \
    names: TRAITWIRE_STATUS_TIMEOUT is --timeout of `status`. Commands share only TRAITWIRE_ENDPOINTS, TRAITWIRE_CA, \
    TRAITWIRE_CERT, TRAITWIRE_KEY, TRAITWIRE_FORWARD_PROXY, TRAITWIRE_INSECURE, TRAITWIRE_TOKEN_FILE and \
    TRAITWIRE_TOKENS. An option on the command line overrides its variable, and an empty variable is an error. Flags \
    take true or false.\n\n\
    --endpoints, --ca, --cert, --key and --token-file may also stand before the command.";

pub(super) static BUILT_IN: Manual =
    Manual { groups: GROUPS, headings: HEADINGS, summaries: SUMMARIES, examples: include_str!("examples.txt") };

/// The last heading of each command that calls a server, the application's own ones included.
pub(super) const CONNECTION: Heading =
    heading("Connection", &[], &["endpoints", "token-file", "ca", "cert", "key", "insecure"]);

const GROUPS: &[Group] = &[
    Group { title: GET_STARTED, commands: &["cluster", "serve", "status"] },
    Group { title: "Call and inspect the service", commands: &["call", "state", "log", "schema"] },
    Group { title: "Operate a cluster", commands: &["member", "cert", "token", "replay", "generate"] },
    Group { title: "Back up and recover", commands: &["backup", "backup verify", "method", "restore", "recover"] },
    Group { title: OTHER_COMMANDS, commands: &["debug", "version"] },
];

const NODES: &[&str] = &["serve", "cluster"];
const KUBERNETES: &[&str] = &["generate kubernetes"];

const HEADINGS: &[Heading] = &[
    heading(USUAL, &["serve"], &["data", "listen", "memory", "check"]),
    heading(USUAL, KUBERNETES, &["image", "name", "namespace", "settings", "no-save"]),
    heading("Cluster", &["serve"], &["peers", "join", "id", "cluster", "bootstrap", "keep-quorum"]),
    heading("Security", &["serve"], &["ca", "cert", "key", "tokens", "client-auth", "insecure"]),
    heading("Logs and metrics", NODES, &["log-level", "log-format", "metrics-listen"]),
    rare("Browsers, proxies and assistants", NODES, &["allow-origin", "allow-host", "idle-timeout", "mcp"]),
    rare("Stopping", NODES, &["stop-with-stdin"]),
    rare("Upgrades", NODES, &["hold-version", "drop-field", "accept-changed-results"]),
    rare("Resources", NODES, &["quota-bytes", "threads", "snapshot-log-bytes", "snapshot-ratio", "log-cache-bytes"]),
    rare("Elections", NODES, &["election-timeout", "heartbeat"]),
    heading("Backups and archives", &["state"], &["backup", "until", "from-cluster"]),
    heading("Archives", &["restore"], &["until", "from-cluster"]),
    heading("Running calls again", &["restore", "log"], &["rerun", "skip", "upgrade-at", "changes"]),
    heading("Permissions", &["token add"], &["read", "write", "query", "command", "method", "viewer", "admin"]),
    heading("Documents", &["schema export"], &["html", "markdown", "openapi", "openapi-3.1", "openapi-3.0", "openrpc"]),
    heading("Clients", &["schema export"], &["python", "typescript", "grpc", "tools"]),
    heading("Pods", KUBERNETES, &["nodes", "machines", "memory", "storage", "storage-class", "pull-secret"]),
    heading("Security", KUBERNETES, &["certs", "only-secrets", "token-secret"]),
    heading("Backups", KUBERNETES, &["backup-schedule", "backup-keep", "archive", "backup-storage"]),
    heading("Recovery", KUBERNETES, &["restore", "until", "from-cluster", "recover"]),
];

const fn heading(title: &'static str, commands: &'static [&str], options: &'static [&str]) -> Heading {
    Heading { title, commands, options, is_rare: false }
}

const fn rare(title: &'static str, commands: &'static [&str], options: &'static [&str]) -> Heading {
    Heading { title, commands, options, is_rare: true }
}

/// The first key that matches counts, so those without a command come last.
const SUMMARIES: &[(&str, &str)] = &[
    ("serve --memory", "Keep the state only in memory, and lose it on exit"),
    ("serve --check", "Check the settings, print them, and exit"),
    ("serve --peers", "All nodes of a new cluster, including this one"),
    ("serve --bootstrap", "Begin once a quorum of --peers is up. Only for the first start"),
    ("serve --keep-quorum", "When asked to stop, wait until the others are a quorum"),
    ("serve --cert", "The certificate of this node"),
    ("serve --tokens", "Accept the bearer tokens in this file"),
    ("serve --client-auth", "Whether clients need certificates"),
    ("serve --insecure", "Let other machines read and change everything, without TLS"),
    ("serve --metrics-listen", "A second address, for health checks and metrics"),
    ("cluster --data", "The directory for all nodes"),
    ("status --strict", "Also exit with 1 if any node has a problem"),
    ("call JSON", "The arguments, or `-` for standard input"),
    ("call --idempotency-key", "Run the command once, however often it is sent"),
    ("call --timeout", "How long to wait for the reply"),
    ("state", "Show and export tables, timers, events and idempotency keys"),
    ("state tables", "List the tables and fields with their sizes"),
    ("state get", "Print one row or field"),
    ("state key", "Show whether a call with an idempotency key has run"),
    ("state list --prefix", "Print only the keys that begin like this"),
    ("state export --out", "Write to this file"),
    ("state --stale", "Read a node that may be behind. Needs no leader"),
    ("log", "Print the past calls of a cluster or an archive"),
    ("log --since", "Print only the calls from this revision or time on"),
    ("log --method", "Print only the calls of this method"),
    ("log --caller", "Print only the calls of this caller"),
    ("schema", "Document the services, and check their compatibility"),
    ("schema probe", "Compare a running server with this binary"),
    ("schema show --url", "The URL in the curl command"),
    ("schema export --openapi", "Write the OpenAPI document"),
    ("schema export --openapi-3.1", "Write it in version 3.1"),
    ("schema export --openapi-3.0", "Write it in version 3.0"),
    ("schema export --grpc", "Write the `.proto` files for gRPC"),
    ("schema --timeout", "How long to wait for a server"),
    ("schema --format", "The format"),
    ("member", "List, add, replace and remove nodes"),
    ("member transfer", "Hand the leadership to another voter"),
    ("member add --learner", "Let the node copy the log without a vote"),
    ("cert", "Create and revoke certificates for nodes and clients"),
    ("cert ca", "Create the certificate authority (CA) of a cluster"),
    ("cert node --host", "The host names and IP addresses of the node"),
    ("cert client --viewer", "Let the client look at everything and change nothing"),
    ("cert --dir", "The directory of the CA"),
    ("token", "Manage bearer tokens for callers without a certificate"),
    ("token rotate", "Give a caller a second token, and print it"),
    ("token --file", "The token file"),
    ("method pause --reason", "What callers are told"),
    ("replay", "Test this binary on an archive before you roll it out"),
    ("generate", "Write Kubernetes manifests, shell completions or man pages"),
    ("generate kubernetes --settings", "The JSON file with the options"),
    ("generate kubernetes --no-save", "Leave that file as it is"),
    ("generate kubernetes --name", "The name of the Service for clients"),
    ("generate kubernetes --certs", "Issue certificates from this CA, and print their keys"),
    ("generate kubernetes --only-secrets", "Print only the Secrets with those certificates"),
    ("generate kubernetes --backup-schedule", "When to take backups, in UTC"),
    ("generate kubernetes --archive", "Keep every call for this time, in place of backups"),
    ("generate kubernetes --pull-secret", "The Secret for the registry of the image"),
    ("generate kubernetes --restore", "Print a Job that restores this backup"),
    ("generate kubernetes --recover", "Print a Job that recovers from a lost quorum"),
    ("backup --keep", "Keep a series in a directory, and delete older backups"),
    ("backup --follow", "Keep an archive, from which any moment can be restored"),
    ("backup --stale", "Take a state that may be behind. Needs no leader"),
    ("backup verify", "Check that a backup or an archive can be restored"),
    ("backup verify PATH", "A backup, a directory of backups, or `-` for standard input"),
    ("restore", "Create a new cluster from a backup or an archive"),
    ("restore FILE", "A backup, a directory of backups, or `-` for standard input"),
    ("restore --changes", "List the changed calls here"),
    ("recover", "After the quorum is lost, make a new cluster from one node"),
    ("debug", "Repair timers, the date and idempotency keys"),
    ("debug wal", "Print the log of a node, and check its files"),
    ("debug recover", "The same as `recover`"),
    ("debug retry-timers", "Run the timers and tasks that have failed again"),
    ("--endpoints", "The URLs of the nodes"),
    ("--token-file", "A file with the caller's bearer token"),
    ("--insecure", "Send credentials to other machines without TLS"),
    ("--ca", "The certificate authority (CA) to trust"),
    ("--cert", "The caller's certificate"),
    ("--log-level", "The least level to log"),
    ("--log-format", "The format of the log"),
    ("--until", "Go up to this revision or time"),
    ("--from-cluster", "The id of the cluster, if there are several"),
    ("--rerun", "Run the calls again, even if they go differently"),
    ("--upgrade-at", "Use the newest versions from this revision on"),
    ("--truncate-log", "Cut a damaged log, and lose all later writes"),
    ("--skip-entry", "Only pass over the command with this index"),
];
