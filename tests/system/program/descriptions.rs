//! A binary and its running node describe the same API.

use std::path::{Path, PathBuf};

use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::plain_http;
use crate::common::process::new_command;
use crate::common::wait::within;

/// The exit code of a schema command, and all that it has printed. It runs in `directory`, where it finds no lock.
async fn schema(program: &Path, directory: &Path, arguments: &[&str]) -> (i32, String) {
    let mut command = new_command(program);
    command.arg("schema").args(arguments).current_dir(directory).kill_on_drop(true);
    let output = within(PATIENCE, "a schema command", command.output()).await.unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Where a node serves an exported file of the public description.
fn path_of(file: &str) -> String {
    match file {
        "index.json" => "_schema/public".to_owned(),
        "docs.html" => "_schema/public/docs".to_owned(),
        _ => format!("_schema/public/{file}"),
    }
}

async fn assert_same_description(program: PathBuf, mut machines: Machines) {
    // A binary describes all its tools, and a node only those that it offers.
    machines.start_all(&["--mcp"]).await;
    let url = machines.url(1);
    let directory = tempfile::tempdir().unwrap();
    let schema = async |arguments: &[&str]| schema(&program, directory.path(), arguments).await;

    let (code, files) = schema(&["export", "--public", "api"]).await;
    assert_eq!(code, exit::SUCCESS, "{files}");
    assert!(files.lines().count() > 10, "{files}");
    let http = plain_http().build().unwrap();
    for file in files.lines() {
        let exported = std::fs::read_to_string(directory.path().join("api").join(file)).unwrap();
        let served = http.get(format!("{url}/{}", path_of(file))).send().await.unwrap().text().await.unwrap();
        // A node sends JSON without indentation.
        let compact = serde_json::from_str::<serde_json::Value>(&exported).map(|json| json.to_string());
        assert!(served == *compact.as_ref().unwrap_or(&exported), "{file} differs");
        assert!(!exported.contains("append_entries") && !exported.contains("member.remove"), "{file}");
    }

    schema(&["export", "all"]).await;
    for other in [&url, &format!("{url}/_schema/public"), "all/index.json", "all", "api"] {
        for [old, new] in [[other, "self"], ["self", other]] {
            let found = schema(&["diff", old, new, "--format", "line"]).await;
            assert_eq!(found, (exit::SUCCESS, String::new()), "{old} and {new}");
        }
    }

    std::fs::remove_file(directory.path().join("all/contract.json")).unwrap();
    let (code, said) = schema(&["diff", "all/index.json", "self"]).await;
    assert!(code == exit::USAGE && said.contains("for an older export"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_and_its_node_have_one_description() {
    assert_same_description(env!("CARGO_BIN_EXE_traitwire").into(), Machines::new(1).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_example_and_its_node_have_one_description() {
    for name in ["counter", "counter_v2", "jobs", "ledger"] {
        assert_same_description(binary(name), Machines::with_program(1, Program::Example(name)).await).await;
    }
}
