//! Options that a newcomer expects on every command, and those that are easy to take for others.

use std::net::TcpListener;

use serde_json::Value;

use super::{command, server, traitwire};
use crate::common::exit;
use crate::common::process::refusing_url;

#[tokio::test]
async fn a_key_of_the_data_is_not_taken_for_that_of_a_certificate() {
    let url = refusing_url();
    for (line, expected) in [
        ("state get open --key 1", "If `1` is the KEY of this command, write it without --key"),
        ("kv get --key=greeting", "If `greeting` is the KEY of this command"),
        // These do mean a certificate.
        ("kv get greeting --key Cargo.toml", "--cert <FILE>"),
        ("status --key missing.key", "--cert <FILE>"),
    ] {
        let (code, _, error) = traitwire(&url, &line.split(' ').collect::<Vec<_>>()).await;
        assert!(code == exit::USAGE && error.contains(expected), "{line}: {error}");
    }
}

#[tokio::test]
async fn commands_that_wait_for_a_cluster_take_a_timeout_and_json() {
    // It accepts connections and never answers, like a frozen node.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", frozen.local_addr().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let backup = format!("backup --out {}", directory.path().join("backup").display());
    let reads = ["tables", "get keys a", "list keys", "timers", "events", "key a", "export"];
    for line in reads.map(|read| format!("state {read}")).into_iter().chain([backup, "log".to_owned()]) {
        let arguments: Vec<_> = line.split(' ').chain(["--timeout", "0.05", "--json"]).collect();
        let (code, out, error) = traitwire(&url, &arguments).await;
        assert!(code == exit::FAILED && out.contains("within the --timeout of 50ms"), "{line}: {out}{error}");
        assert_eq!(serde_json::from_str::<Value>(&out).unwrap()["error"]["code"], "deadline_exceeded");
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn the_backup_of_an_export_keeps_its_released_option_and_variable() {
    let url = refusing_url();
    for (options, variable, read) in [
        (&[][..], "of-variable", "of-variable"),
        (&["--backup", "typed"], "of-variable", "typed"),
        (&["--from", "typed"], "", "typed"),
    ] {
        let mut export = command(&url, &["state", "export"]);
        let output = export.args(options).env("TRAITWIRE_STATE_EXPORT_FROM", variable).output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(&format!("cannot read {read}")), "{output:?}");
    }
}

#[tokio::test]
async fn a_compressed_backup_gets_a_hint_from_every_command_that_reads_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, b"\x1f\x8b\x08\0\0\0\0\0\0\x03 and the compressed bytes").unwrap();
    for line in ["state export --backup", "state tables --backup", "debug snapshot", "backup verify"] {
        let arguments: Vec<_> = line.split(' ').chain(file.path().to_str()).collect();
        let (code, _, error) = traitwire(&refusing_url(), &arguments).await;
        assert!(code == exit::FAILED && error.contains("If it is compressed, unpack it"), "{line}: {error}");
    }
}

#[tokio::test]
async fn the_limit_of_a_filtered_list_counts_the_printed_rows() {
    let (server, folder) = server().await;
    // A page tests at most 1,000 rows, so the first one has no match.
    let value = |number: u32| if [1500, 1501, 2400].contains(&number) { "red" } else { "green" };
    let keys = (0..2500).map(|number| format!(r#"{{"key":"k{number:04}","value":"{}"}}"#, value(number)));
    let file = folder.path().join("keys.jsonl");
    std::fs::write(&file, keys.collect::<Vec<_>>().join("\n")).unwrap();
    assert_eq!(traitwire(server.url(), &["kv", "import", file.to_str().unwrap()]).await.0, exit::SUCCESS);
    for (options, expected, has_more) in [
        (&[][..], &["k1500", "k1501", "k2400"][..], false),
        (&["--limit", "1"], &["k1500"], true),
        (&["--limit", "1", "--from", "k1501"], &["k1501"], true),
        (&["--where", "$key > k2000"], &["k2400"], false),
    ] {
        let arguments = [&["state", "list", "keys", "--where", "value = red"], options].concat();
        let (code, out, error) = traitwire(server.url(), &arguments).await;
        assert_eq!(code, exit::SUCCESS, "{options:?}: {error}");
        let keys: Vec<_> = out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["key"].take()).collect();
        assert_eq!(keys, expected, "{options:?}");
        assert_eq!(error.contains("raise --limit"), has_more, "{options:?}: {error}");
    }
    assert_eq!(traitwire(server.url(), &["state", "list", "keys", "--where", "red"]).await.0, exit::USAGE);
}
