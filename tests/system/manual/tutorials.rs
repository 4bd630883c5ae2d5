//! The pages that make a crate of their own are carried out as they are printed.

use std::path::Path;
use std::time::Duration;

use regex::{Captures, Regex};
use tokio::sync::Mutex;

use super::guide::{assert_contains, read, root};
use super::reader::follow_comments;
use crate::common::process::free_ports;
use crate::common::script::run_script_within;

/// How long a page may take. The first time, some dependencies are compiled for it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(900);

/// The ports on the pages: that of the first of three nodes, and that of the shop's provider.
const NODE_PORT: &str = "7101";
const PROVIDER_PORT: &str = "7300";

/// The crates of this repository, and their folders.
const CRATES: [(&str, &str); 3] =
    [("traitwire", "lib"), ("traitwire-schema", "rpc-schema"), ("traitwire-raft", "raft")];

/// Waits until every node of the job queue has loaded the tokens, which takes less time than a reader needs.
const AWAIT_TOKENS: &str = "for url in ${QUEUE_ENDPOINTS//,/ }; do
    until queue call rsm.status --endpoints $url --token-file bob.token; do sleep 0.2; done
done";

/// A page as a script that does what it says: it writes the files into which the page puts its blocks, and runs the
/// commands.
fn script_of(page: &str) -> String {
    let page = read(Path::new("docs").join(page));
    let mut script = String::from("set -eux -o pipefail; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n");
    for (before, rest) in page.split("\n```").collect::<Vec<_>>().chunks_exact(2).map(|pair| (pair[0], pair[1])) {
        let (language, block) = rest.split_once('\n').unwrap();
        match language {
            "sh" => script += &follow_comments(block),
            "diff" => script += &format!("git apply <<'END'\n{block}\nEND\n"),
            "rust,ignore" => {}
            _ => {
                // The sentence before a block ends with the name of the file.
                let (sentence, file) = before.trim_end().strip_suffix("`:").unwrap().rsplit_once('`').unwrap();
                if sentence.contains("Delete the one") {
                    script += &format!("sed -i '/^static SERVICES/d' {file}\n");
                }
                let write = if sentence.ends_with("Replace ") { ">" } else { ">>" };
                script += &format!("cat {write} {file} <<'END'\n{block}\nEND\n");
            }
        }
    }
    script
}

/// Which versions of its dependencies the crate of a page gets.
#[derive(Clone, Copy, PartialEq)]
enum Versions {
    /// Those of this repository's lock file, which are downloaded already.
    Locked,
    /// The newest that the manifests allow, as a reader gets them.
    Newest,
}

/// Runs such a script, which makes the crate `name`, with these settings of cargo. The crate depends on this repository
/// by path: on the code of this folder, and not on that of the last commit.
async fn run(mut script: String, name: &str, versions: Versions, settings: &str) -> (String, String) {
    let port = free_ports(4);
    let folder = tempfile::tempdir().unwrap();
    let cargo = folder.path().join(".cargo");
    std::fs::create_dir(&cargo).unwrap();
    let is_locked = versions == Versions::Locked;
    std::fs::write(cargo.join("config.toml"), format!("[net]\noffline = {is_locked}\n{settings}")).unwrap();
    std::os::unix::fs::symlink(root(), folder.path().join("traitwire")).unwrap();
    assert!(script.contains(r#"traitwire = { git = "REPOSITORY_URL""#), "the page does not depend on the URL");
    for (name, folder) in CRATES {
        let by_path = format!("{name} = {{ path = {:?}", root().join(folder));
        script = script.replace(&format!(r#"{name} = {{ git = "REPOSITORY_URL""#), &by_path);
    }
    if is_locked {
        let copy = format!("cd {name}\ncp {}/Cargo.lock .\n", root().display());
        script = script.replace(&format!("cd {name}\n"), &copy);
    }
    // A single pass, because a new port can contain one of the page.
    let own_port = |found: &Captures<'_>| (if &found[0] == NODE_PORT { port } else { port + 3 }).to_string();
    let ports = Regex::new(&format!("{NODE_PORT}|{PROVIDER_PORT}")).unwrap();
    let script = ports.replace_all(&script, own_port).replace("curl ", "curl --fail --silent --show-error ");
    let (out, err) = run_script_within(PAGE_TIMEOUT, &script, folder.path(), port).await;
    assert!(!err.contains("warning"), "{err}");
    (out, err)
}

/// The settings of cargo for a build that shares nothing with the workspace, and is kept under this name.
fn own_build(name: &str) -> String {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    format!("[build]\ntarget-dir = {target:?}\n[profile.dev]\ndebug = false\n")
}

/// This crate has only the features that the page asks for, so it can share little with the workspace.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles a crate of its own"]
async fn first_service() {
    let (out, _) = run(script_of("first-service.md"), "greeter", Versions::Locked, &own_build("first-service")).await;
    let parts = [
        r#"{"text":"hello, Ada"}"#,
        "hello, Grace\n",
        "Greets somebody by name",
        "openapi.json",
        "recorded the contract of release 0.1.0 in rpc.lock.json",
        "3 passed",
        "compatible: nothing relevant has changed",
    ];
    assert_contains(&out, &parts);
}

/// Runs the script of a replicated service, which has many dependencies. With the features and the profile of the
/// workspace, it finds most of them built. Returns its standard output.
async fn run_replicated(script: &str, name: &str) -> String {
    // The pages share a target directory. A `cargo run` that waited for another page's build would start its node late.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let manifest = read("Cargo.toml");
    let profile = manifest[manifest.find("[profile.dev]").unwrap()..].lines();
    let profile: Vec<_> = profile.filter(|line| !line.starts_with("traitwire")).collect();
    let settings = format!("[build]\ntarget-dir = {target:?}\n{}\n", profile.join("\n"));
    let features = format!("traitwire-features = {{ path = {:?} }}\nschemars =", root().join("tests/features"));
    let script = script.replacen("schemars =", &features, 1);
    let script = script.replace("$PWD/target", target.to_str().unwrap());
    run(script, name, Versions::Locked, &settings).await.0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles a crate of its own"]
async fn shop() {
    let out = run_replicated(&script_of("shop.md"), "shop").await;
    assert_contains(&out, &["4 passed", "sold out", "\n900\n"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles a crate of its own"]
async fn tasks() {
    let out = run_replicated(&script_of("tasks.md"), "billing").await;
    assert_contains(&out, &["2 passed", "BILLING_PROVIDER"]);
}

/// What the commands of `rules.md` print: the tests of both releases, and a balance.
const WALLET_OUTPUT: [&str; 3] = ["4 passed", "5 passed", "\n675\n"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles a crate of its own"]
async fn rules() {
    let out = run_replicated(&script_of("rules.md"), "wallet").await;
    assert_contains(&out, &WALLET_OUTPUT);
}

/// A reader has no lock file of ours, so another crate's release can break this without a change here.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads the newest dependencies, and compiles them"]
async fn the_wallet_with_the_newest_dependencies() {
    let (out, _) = run(script_of("rules.md"), "wallet", Versions::Newest, &own_build("newest")).await;
    assert_contains(&out, &WALLET_OUTPUT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles a crate of its own"]
async fn job_queue() {
    let script = script_of("job-queue.md").replace("> bob.token", &format!("> bob.token\n{AWAIT_TOKENS}"));
    let help = "queue --help; queue serve --help; queue token add --help\n";
    let out = run_replicated(&(script + help), "queue").await;
    let parts = [
        r#""water the plants""#,
        r#""task": "print the invoices""#,
        r#""worker": "ada""#,
        "does not have the job",
        "`ada` may not call `jobs.add`",
        r#""printed""#,
        "start the node with: queue serve",
        "given up",
        "QUEUE_WEBHOOK",
        "./queue-data",
    ];
    assert_contains(&out, &parts);
    let help = out.split_once("A job queue.").unwrap().1;
    assert!(!help.to_lowercase().contains("traitwire") && !help.contains("--write"), "{help}");
}
