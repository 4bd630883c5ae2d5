//! The help texts of all commands.

use crate::common::exit;
use crate::program::cli::traitwire;

/// Each command, with parts of its long help text.
const COMMANDS: &[(&[&str], &[&str])] = &[
    (&["serve"], &["first line on standard output"]),
    (&["cluster"], &["a second signal kills the nodes"]),
    (&["status"], &["no_leader", "memory"]),
    (&["kv"], &["--endpoints need not include the leader"]),
    (&["kv", "get"], &["exactly as it is stored", "{\"error\":{\"code\",\"message\"}}"]),
    (&["kv", "put"], &["standard input", "--file", "KEY -- VALUE", "{\"error\":{\"code\",\"message\"}}"]),
    (&["kv", "list"], &["separated by tabs"]),
    (&["kv", "delete"], &["the key has another version"]),
    (&["kv", "watch"], &["continues where it was"]),
    (&["kv", "txn"], &["a condition was not met"]),
    (&["kv", "export"], &["at one revision"]),
    (&["kv", "import"], &["run it again"]),
    (&["lease"], &["Keys that were put with a lease"]),
    (&["lease", "grant"], &["kv put --lease"]),
    (&["lease", "renew"], &["its full duration"]),
    (&["lease", "keep-alive"], &["until Ctrl-C"]),
    (&["lease", "revoke"], &["remove its keys"]),
    (&["lease", "list"], &["separated by tabs"]),
    (&["member"], &["--endpoints need not include the leader", "missing"]),
    (&["member", "list"], &["{\"error\":{\"code\",\"message\"}}", "Examples:"]),
    (&["member", "add"], &["serve --join", "the same command waits for it again", "Examples:"]),
    (&["member", "promote"], &["Examples:"]),
    (&["member", "remove"], &["less than a quorum", "Examples:"]),
    (&["member", "transfer"], &["another node leads", "Examples:"]),
    (&["member", "replace"], &["alive or dead", "Examples:"]),
    (
        &["lock"],
        &[
            "TRAITWIRE_LOCK_TOKEN",
            "TRAITWIRE_ENDPOINTS",
            "killed by KILL",
            "--break",
            "128 + n",
            "75",
            "125",
            "126",
            "127",
        ],
    ),
    (&["call"], &["TRAITWIRE_ENDPOINTS", "Invalid arguments are not sent"]),
    (&["schema"], &["compatibility"]),
    (&["schema", "list"], &["{\"error\":{\"code\",\"message\"}}"]),
    (&["schema", "show"], &["curl"]),
    (&["schema", "export"], &["standard output"]),
    (&["schema", "diff"], &["breaks old clients"]),
    (&["schema", "check"], &["lock"]),
    (&["schema", "bless"], &["--allow R07"]),
    (&["schema", "probe"], &["running server"]),
    (&["bench"], &["Measure"]),
    (&["bench", "rpc"], &["separate processes"]),
    (&["bench", "kv"], &["names the right version"]),
    (&["cert"], &["--ca, --cert and --key"]),
    (&["cert", "ca"], &["ca.key"]),
    (&["cert", "node"], &["within a second"]),
    (&["cert", "client"], &["call all methods"]),
    (&["cert", "revoke"], &["also on connections that are open"]),
    (&["state"], &["permission to take a backup"]),
    (&["state", "tables"], &["reads no row"]),
    (&["state", "get"], &["key of the wrong type"]),
    (&["state", "list"], &["rows of one revision"]),
    (&["state", "timers"], &["by their due time"]),
    (&["state", "events"], &["events of one command"]),
    (&["state", "key"], &["has expired"]),
    (&["state", "export"], &["only if nothing is missing"]),
    (&["backup"], &["acknowledged before it began", "temporary name"]),
    (&["backup", "verify"], &["runs no call", "the log has gaps"]),
    (&["restore"], &["new id", "traitwire serve", "--rerun"]),
    (&["log"], &["timers are listed too", "Examples:"]),
    (&["replay"], &["does not test the rules of a new version"]),
    (&["method"], &["an unknown command"]),
    (&["method", "pause"], &["as not executed", "survives restarts"]),
    (&["method", "resume"], &["Examples:"]),
    (&["debug"], &["`wal` and `snapshot` change nothing"]),
    (&["debug", "wal"], &["while the node is running"]),
    (&["debug", "snapshot"], &["every byte"]),
    (&["debug", "recover"], &["--force-new-cluster", "never reached this node"]),
    (&["debug", "retry-timers"], &["when a version rises"]),
    (&["debug", "reset-date"], &["Correct all clocks first"]),
    (&["debug", "keys"], &["callers that hold the most"]),
    (&["debug", "keys", "drop"], &["will run again", "--anonymous"]),
    (&["token"], &["Authorization: Bearer"]),
    (&["token", "add"], &["not shown again"]),
    (&["token", "list"], &["what their tokens allow"]),
    (&["token", "rotate"], &["share the caller's idempotency keys"]),
    (&["token", "remove"], &["Remove the tokens of a caller"]),
    (&["generate"], &["completions"]),
    (&["generate", "completions"], &["bash-completion"]),
    (&["generate", "kubernetes"], &["kubectl apply"]),
    (&["generate", "man"], &["each command"]),
    (&["version"], &["fingerprint"]),
    (&["demo"], &["temporary directory"]),
];

/// The long help text is longer than the short one, and lists the exit codes.
#[tokio::test]
async fn every_command_shows_its_long_text() {
    for (command, texts) in COMMANDS {
        let help = async |option| {
            let arguments: Vec<_> = command.iter().copied().chain([option]).collect();
            let (code, out, _) = traitwire("http://127.0.0.1:1", &arguments).await;
            assert_eq!(code, exit::SUCCESS, "{arguments:?}");
            // The line breaks depend on the terminal.
            out.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let (short, long) = (help("-h").await, help("--help").await);
        assert!(long.len() > short.len(), "{command:?} has no long help");
        assert!(long.contains("Exit code"), "{command:?} does not name its exit codes: {long}");
        for text in *texts {
            assert!(long.contains(text), "the help of {command:?} does not say {text:?}: {long}");
        }
    }
}

/// The list above is complete.
#[tokio::test]
async fn no_command_is_forgotten() {
    let mut pending: Vec<Vec<String>> = vec![Vec::new()];
    let mut found = 0;
    while let Some(command) = pending.pop() {
        let arguments: Vec<_> = command.iter().map(String::as_str).chain(["-h"]).collect();
        let (_, out, _) = traitwire("http://127.0.0.1:1", &arguments).await;
        let Some((_, commands)) = out.split_once("Commands:\n") else { continue };
        let names = commands.lines().take_while(|line| line.starts_with("  "));
        for name in names.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help") {
            let mut deeper = command.clone();
            deeper.push(name.to_owned());
            assert!(COMMANDS.iter().any(|(known, _)| *known == deeper), "{deeper:?} is not in the list");
            pending.push(deeper);
            found += 1;
        }
    }
    assert_eq!(found, COMMANDS.len());
}
