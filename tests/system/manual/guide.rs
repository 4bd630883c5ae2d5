//! The guide: its commands work as printed, its pages are listed, its programs are compiled, and links in all documents
//! lead somewhere.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use super::expansion::blocks;
use super::reader::{STOP_SERVER, follow_comments};
use crate::common::process::{example, free_ports};
use crate::common::script::{local_script, run_script, run_script_within};

/// The pages whose commands are run here, each in a folder of its own.
const PAGES: &[&str] = &[
    "change-a-service.md",
    "http.md",
    "documents.md",
    "exactly-once.md",
    "compatibility.md",
    "program.md",
    "try-the-store.md",
    "store.md",
    "lock.md",
    "benchmarks.md",
    "operating/run-nodes.md",
    "operating/state.md",
    "operating/archive.md",
    "operating/undo-a-mistake.md",
];
/// The pages whose programs and commands make a crate of their own.
const TUTORIALS: [&str; 5] = ["rules.md", "first-service.md", "shop.md", "job-queue.md", "tasks.md"];
/// Pages with commands that other tests run.
const ELSEWHERE: &[&str] = &[
    "python.md",
    "typescript.md",
    "one-group.md",
    "macro.md",
    "grpc.md",
    "mcp.md",
    "other-languages.md",
    "operating/install.md",
    "operating/kubernetes.md",
    "operating/grow-a-cluster.md",
    "operating/replace-a-dead-machine.md",
    "operating/move-to-new-machines.md",
    "operating/restore-a-backup.md",
    "operating/erase-data.md",
    "operating/secure-a-cluster.md",
    "operating/monitor.md",
    "operating/upgrade.md",
];

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// Runs the commands of a page, and returns their standard output. Standard error repeats the commands themselves.
async fn run(page: &str) -> String {
    assert!(PAGES.contains(&page), "{page} is not listed above");
    let port = free_ports(3);
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(root().join("rpc-schema"), folder.path().join("rpc-schema")).unwrap();
    let script = local_script(&follow_comments(&read(Path::new("docs").join(page))), port) + STOP_SERVER;
    let (out, _) = run_script(&script, folder.path(), port).await;
    std::net::TcpListener::bind(("127.0.0.1", port)).expect("nothing is left running");
    out
}

/// Links these examples into `directory`, where `cargo build` would put them. Returns the command that adds them to the
/// path.
fn link_examples(names: &[&str], directory: &Path) -> String {
    let examples = directory.join("target/debug/examples");
    std::fs::create_dir_all(&examples).unwrap();
    for name in names {
        std::os::unix::fs::symlink(example(name), examples.join(name)).unwrap();
    }
    format!("PATH={}:$PATH\n", examples.display())
}

pub(super) fn assert_contains(out: &str, parts: &[&str]) {
    for part in parts {
        assert!(out.contains(part), "{part} is not in\n{out}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http() {
    let out = run("http.md").await;
    let page = read("docs/http.md");
    assert_contains(&out, &[blocks(&page, "text")[0], r#""jsonrpc":"2.0""#]);

    let shown: Value = serde_json::from_str(blocks(&page, "json")[0]).unwrap();
    let error_start = out.find(r#"{"code":"#).expect("one call has failed");
    let mut values = serde_json::Deserializer::from_str(&out[error_start..]).into_iter::<Value>();
    assert_eq!(values.next().unwrap().unwrap(), shown, "the page shows the error as it arrives");
}

/// The example has the tests.
#[test]
fn the_page_on_axum_quotes_its_example() {
    let example = read("examples/storefront.rs");
    let page = read("docs/axum.md");
    let quoted = blocks(&page, "rust,ignore");
    assert!(!quoted.is_empty());
    for block in quoted {
        assert!(example.contains(block), "the example lacks:\n{block}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_a_service() {
    let page = read("docs/change-a-service.md");
    let port = free_ports(3);
    let folder = tempfile::tempdir().unwrap();
    assert!(page.contains(&read("examples/counter_v2.rs")), "copy examples/counter_v2.rs into the page");
    let [old, new] = ["counter", "counter_v2"].map(|name| example(name).parent().unwrap().display().to_string());
    let path = format!("PATH={old}:{new}:$PATH\n");
    let (out, _) = run_script(&(path + &local_script(&follow_comments(&page), port)), folder.path(), port).await;
    let replies: Vec<i64> = out.lines().filter_map(|line| line.parse().ok()).collect();
    assert_eq!(replies, [-5, -10, 0, 0], "{out}");
    assert_contains(&out, &["held by: ", "the data has version 2 of `counter`"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn program() {
    let port = free_ports(3);
    let directory = tempfile::tempdir().unwrap();
    let path = format!("PATH={}:$PATH\n", example("counter").parent().unwrap().display());
    let commands = local_script(&follow_comments(&read("docs/program.md")), port);
    let (out, _) = run_script(&(path + &commands + STOP_SERVER), directory.path(), port).await;
    assert!(out.lines().any(|line| line == "2"), "{out}");
    assert!(directory.path().join("counter.backup").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn state() {
    let port = free_ports(3);
    let directory = tempfile::tempdir().unwrap();
    let path = link_examples(&["jobs"], directory.path());
    let commands = local_script(&follow_comments(&read("docs/operating/state.md")), port);
    let (out, _) = run_script(&(path + &commands + STOP_SERVER), directory.path(), port).await;
    let row = r#"{"number":1,"task":"print the invoices","attempt":1,"worker":null}"#;
    assert_contains(&out, &[row, r#""method":"jobs.add","reply":1"#, "\ntrue\n", r#""arguments":{"seconds":600}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn archive() {
    assert_contains(&run("operating/archive.md").await, &["restores every moment", "has all calls up to"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_a_mistake() {
    let port = free_ports(3);
    let directory = tempfile::tempdir().unwrap();
    let path = link_examples(&["jobs", "counter", "counter_v2"], directory.path());
    let commands = local_script(&follow_comments(&read("docs/operating/undo-a-mistake.md")), port);
    let script = path + &commands + STOP_SERVER;
    // The page goes through two incidents, each with a cluster of its own.
    let (out, _) = run_script_within(Duration::from_secs(300), &script, directory.path(), port).await;
    let repaired_jobs = r#"["pay the rent","print the invoices","water the plants"]"#;
    let restored_jobs =
        r#"["print the invoices","water the plants","pay the rent","print the invoices","water the plants"]"#;
    assert_contains(
        &out,
        &[repaired_jobs, restored_jobs, r#"{"method":"counter.add","reply":7,"rerun":{"outcome":"ok","reply":10}}"#],
    );
    assert!(out.ends_with("\n10\n"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn documents() {
    assert_contains(
        &run("documents.md").await,
        &[r#""openrpc":"#, r#""title": "KvPutArgs""#, "Writes a key if its version"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_once() {
    assert_eq!(run("exactly-once.md").await.matches("idempotent-replayed: true").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn compatibility() {
    assert_contains(&run("compatibility.md").await, &["compatible: nothing relevant has changed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn store() {
    assert_contains(&run("store.md").await, &["colour\t2\tred\n"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn try_the_store() {
    let page = read("docs/try-the-store.md");
    assert_contains(&run("try-the-store.md").await, &["leader", blocks(&page, "text")[0]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lock() {
    assert_contains(&run("lock.md").await, &["token "]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long load"]
async fn benchmarks() {
    assert_contains(&run("benchmarks.md").await, &["256"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn run_nodes() {
    assert_contains(&run("operating/run-nodes.md").await, &["leader"]);
}

/// The Markdown files below a folder, by their paths from the root.
fn documents_below(folder: &str) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(root().join(folder)).unwrap() {
        let path = Path::new(folder).join(entry.unwrap().file_name());
        if root().join(&path).is_dir() {
            found.extend(documents_below(path.to_str().unwrap()));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.insert(path);
        }
    }
    found
}

/// What the links of a document lead to, without those to other sites.
fn links(text: &str) -> Vec<&str> {
    let mut in_code = false;
    let lines = text.lines().filter(|line| {
        let is_fence = line.starts_with("```");
        in_code ^= is_fence;
        !is_fence && !in_code
    });
    let targets = lines.flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).collect()
}

/// The name by which links know a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|it| it.is_alphanumeric() || matches!(it, ' ' | '-' | '_'));
    kept.map(|it| if it == ' ' { '-' } else { it.to_ascii_lowercase() }).collect()
}

#[test]
fn links_lead_somewhere() {
    let mut documents = documents_below("docs");
    documents.extend(["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "SECURITY.md"].map(PathBuf::from));
    documents.extend(["benches", "rpc-schema/schemas", "tests"].map(|folder| Path::new(folder).join("README.md")));
    let mut links_seen = 0;
    for document in documents {
        let text = read(&document);
        for link in links(&text) {
            links_seen += 1;
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match path {
                "" => document.clone(),
                path => document.parent().unwrap().join(path),
            };
            assert!(root().join(&target).exists(), "{}: {link} leads nowhere", document.display());
            // A page of the book can only link to other pages.
            let leaves = document.starts_with("docs")
                && !root()
                    .join(&target)
                    .canonicalize()
                    .unwrap()
                    .starts_with(root().join("docs").canonicalize().unwrap());
            assert!(!leaves, "{}: {link} leaves the guide", document.display());
            let is_heading =
                |line: &str| line.starts_with('#') && anchor(line.trim_start_matches('#').trim()) == heading;
            assert!(
                heading.is_empty() || read(&target).lines().any(is_heading),
                "{}: there is no heading for {link}",
                document.display()
            );
        }
    }
    assert!(links_seen > 40, "only {links_seen} links were found");
}

#[test]
fn the_job_queue_is_printed_as_it_is_compiled() {
    let page = read("docs/job-queue.md");
    let (_, steps) = page.split_once("## Declare the contract").unwrap();
    let blocks = steps.split("```rust\n").skip(1);
    let pieces: Vec<_> = blocks.map(|rest| rest.split_once("\n```").unwrap().0).collect();
    assert_eq!(pieces.join("\n\n") + "\n", read("examples/jobs.rs"), "the pieces add up to the example");
}

#[test]
fn the_shop_is_printed_as_it_is_compiled() {
    let page = read("docs/shop.md");
    let files = ["service.rs", "main.rs", "tests.rs"].map(|name| read(Path::new("examples/shop").join(name)));
    assert_eq!(blocks(&page, "rust").join("\n\n") + "\n", files.join("\n"), "the pieces add up to the example");
}

#[test]
fn no_page_is_forgotten() {
    let summary = read("docs/SUMMARY.md");
    let listed: BTreeSet<PathBuf> = links(&summary).into_iter().map(|link| Path::new("docs").join(link)).collect();
    let pages: BTreeSet<PathBuf> =
        documents_below("docs").into_iter().filter(|path| !path.ends_with("SUMMARY.md")).collect();
    assert_eq!(pages, listed, "docs/SUMMARY.md lists every page");
    let compiled = read("src/lib.rs") + &read("tests/sim/src/lib.rs");
    for path in pages {
        let text = read(&path);
        let page = path.strip_prefix("docs").unwrap().to_str().unwrap();
        if TUTORIALS.contains(&page) {
            continue;
        }
        let is_run = PAGES.contains(&page) || ELSEWHERE.contains(&page);
        assert_eq!(text.contains("```sh\n"), is_run, "{page}: the commands of a page are run by a test");
        let is_compiled = compiled.contains(&format!("../docs/{page}\")]"));
        let has_programs = text.contains("```rust\n") || text.contains("```rust,no_run\n");
        assert_eq!(has_programs, is_compiled, "{page}: a crate compiles the programs of a page");
    }
}
