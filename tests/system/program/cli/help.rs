//! The help texts of all commands.

use std::collections::BTreeMap;
use std::path::Path;

use crate::common::exit;
use crate::common::process::{example, new_command};
use crate::program::cli::traitwire;

/// The longest line of `-h`.
const SUMMARY_COLUMNS_MAX: usize = 100;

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
    (&["member", "list"], &["{\"error\":{\"code\",\"message\"}}"]),
    (&["member", "add"], &["serve --join", "the same command waits for it again"]),
    (&["member", "promote"], &[]),
    (&["member", "remove"], &["less than a quorum"]),
    (&["member", "transfer"], &["another node leads"]),
    (&["member", "replace"], &["alive or dead"]),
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
    (&["recover"], &["--force-new-cluster", "never reached this node"]),
    (&["log"], &["timers are listed too"]),
    (&["replay"], &["does not test the rules of a new version"]),
    (&["method"], &["an unknown method"]),
    (&["method", "pause"], &["as not executed", "survives restarts"]),
    (&["method", "resume"], &[]),
    (&["debug"], &["Repair the timers"]),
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
        let short = help("-h").await;
        let long = help("--help").await;
        assert!(long.len() > short.len(), "{command:?} has no long help");
        assert!(long.contains("Exit code"), "{command:?} does not name its exit codes: {long}");
        for text in *texts {
            assert!(long.contains(text), "the help of {command:?} does not say {text:?}: {long}");
        }
    }
}

/// The names and the summaries of the commands in a help text, which stand in two columns.
pub(crate) fn command_rows(help: &str) -> Vec<(&str, &str)> {
    let rows = help.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    rows.filter(|(name, _)| name.starts_with(char::is_lowercase) && *name != "help").collect()
}

async fn help_of(program: &Path, command: &str, option: &str) -> String {
    let output = new_command(program).args(command.split_whitespace()).arg(option).output().await.unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The `-h` of a program, at the empty path, and that of each of its commands.
async fn summaries(program: &Path) -> BTreeMap<String, String> {
    let mut summaries = BTreeMap::new();
    let mut pending = vec![String::new()];
    while let Some(command) = pending.pop() {
        let help = help_of(program, &command, "-h").await;
        pending.extend(command_rows(&help).iter().map(|(name, _)| format!("{command} {name}").trim().to_owned()));
        summaries.insert(command, help);
    }
    summaries
}

fn store() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_traitwire"))
}

/// The list above is complete. It also has the commands that overlap with others, and that no help lists.
#[tokio::test]
async fn no_command_is_forgotten() {
    let mut listed: Vec<_> = COMMANDS.iter().map(|(command, _)| command.join(" ")).collect();
    listed.retain(|command| !["debug recover", "debug snapshot", "debug wal", "kv export"].contains(&command.as_str()));
    listed.sort();
    assert_eq!(summaries(store()).await.into_keys().skip(1).collect::<Vec<_>>(), listed);
}

/// `help/check.rs` parses the examples. A line that is too long needs an entry in the `summaries` of its manual.
#[tokio::test]
async fn every_summary_has_short_lines_and_an_example_with_the_name_of_its_program() {
    let mut long_lines = Vec::new();
    for (name, program) in [("traitwire", store()), ("jobs", &example("jobs"))] {
        for (command, help) in summaries(program).await {
            let (_, examples) = help.split_once("\nExamples:\n").unwrap_or_else(|| panic!("{help}"));
            assert!(examples.contains(&format!("  {name} {command}")), "{help}");
            assert!(name == "traitwire" || !help.to_lowercase().contains("traitwire"), "{help}");
            let long = help.lines().filter(|line| line.chars().count() > SUMMARY_COLUMNS_MAX);
            long_lines.extend(long.map(|line| format!("{name} {command}: {line}")));
        }
    }
    assert!(long_lines.is_empty(), "{}", long_lines.join("\n"));
}

#[tokio::test]
async fn the_usual_commands_come_first_and_the_variables_last() {
    let help = help_of(store(), "", "--help").await;
    let names: Vec<_> = command_rows(&help).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names[..5], ["demo", "cluster", "serve", "status", "kv"]);
    assert!(names.contains(&"backup verify") && names.contains(&"recover"), "{help}");
    assert!(help.split_once("\nExamples:\n").unwrap().1.contains("TRAITWIRE_STATUS_TIMEOUT"), "{help}");
}

#[tokio::test]
async fn rare_options_and_variables_are_left_to_the_long_help() {
    let jobs = example("jobs");
    let short = help_of(&jobs, "serve", "-h").await;
    assert!(short.contains("\nOptions:\n      --data <DIR>") && short.contains("--webhook"), "{short}");
    for long in [help_of(&jobs, "serve", "--help").await, help_of(&jobs, "help", "serve").await] {
        for text in ["\nElections:\n      --election-timeout", "[env: JOBS_DATA]"] {
            assert!(long.contains(text) && !short.contains(text), "{text}: {short}{long}");
        }
    }
}

#[tokio::test]
async fn man_pages_and_completions_have_the_rare_options_too() {
    let directory = tempfile::tempdir().unwrap();
    help_of(store(), "generate man", directory.path().to_str().unwrap()).await;
    let page = std::fs::read_to_string(directory.path().join("traitwire-serve.1")).unwrap();
    for text in ["At most half the election timeout", "Run a single node."] {
        assert!(page.contains(text), "{text}: {page}");
    }
    assert!(help_of(store(), "generate completions", "bash").await.contains("--heartbeat"));
}
