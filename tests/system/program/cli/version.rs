//! A binary with the features of the tests says so, and the one that users install has none of them.

use serde_json::Value;

use super::traitwire;
use crate::common::exit;
use crate::common::process::{Process, new_command};

/// Whether the binary was built together with the simulator, as by `cargo test`, and not by `cargo test -p`.
const IS_TEST_BUILD: bool = cfg!(feature = "bugs");

/// Whether a text says that the binary is a test build, why, and how to get another one.
fn has_notice(text: &str) -> bool {
    ["test build", "seeded bugs", "test clock", "cargo install"].iter().all(|part| text.contains(part))
}

#[tokio::test]
async fn the_version_names_a_test_build() {
    for argument in ["version", "--version", "-V"] {
        let (code, text, _) = traitwire("http://localhost", &[argument]).await;
        assert_eq!((code, text.lines().count()), (exit::SUCCESS, 1), "{text}");
        assert_eq!(has_notice(&text), IS_TEST_BUILD, "{text}");
        // The packaging takes the second word.
        assert_eq!(text.split_whitespace().nth(1), Some(env!("CARGO_PKG_VERSION")));
    }
    let (_, text, _) = traitwire("http://localhost", &["version", "--json"]).await;
    let json: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(json["test_build"].as_str().is_some_and(has_notice), IS_TEST_BUILD, "{json}");
}

#[tokio::test]
async fn the_first_line_of_the_log_names_a_test_build() {
    let data = tempfile::tempdir().unwrap();
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(["serve", "--listen", "127.0.0.1:0", "--log-level", "info", "--data"]).arg(data.path());
    let mut node = Process::start(&mut command).unwrap();
    node.logged(&["started"]).await;
    let first = &node.log.read_lines()[0];
    assert_eq!(has_notice(first), IS_TEST_BUILD, "{first}");
}

/// `cargo install` and the packaging build the package alone.
#[test]
fn the_package_alone_has_no_feature_of_the_tests() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["tree", "--offline", "--package", "traitwire-kv", "--edges", "normal", "--format", "{lib}: {f}"]);
    let output = cargo.args(["--prefix", "none"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    for (library, feature) in [("traitwire_raft: ", "bugs"), ("traitwire: ", "testing"), ("tokio: ", "test-util")] {
        let line = tree.lines().find(|line| line.starts_with(library)).unwrap();
        assert!(!line.contains(feature), "{line}");
    }
}
