//! Input as people and Windows write it gives the same result as the clean form, or a message that names the cause.

use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};

use super::{command, traitwire};
use crate::common::exit;
use crate::common::process::ServerProcess;
use crate::common::wait::soon;

/// A text as editors and PowerShell save it.
fn saved(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    [text.into(), windows.clone().into(), windows.encode_utf16().flat_map(u16::to_le_bytes).collect()]
}

/// Runs a command line with variables in a folder. Returns the exit code and all output.
async fn run_in(folder: &Path, variables: &[(&str, &str)], arguments: &[&str]) -> (i32, String) {
    let mut command = command("http://127.0.0.1:1", arguments);
    let Output { status, stdout, stderr } =
        soon(command.current_dir(folder).envs(variables.iter().copied()).output()).await.unwrap();
    (status.code().unwrap(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

async fn post(url: &str, method: &str, body: impl Into<reqwest::Body>) -> Value {
    let sent = reqwest::Client::new().post(format!("{url}/{method}")).body(body).send();
    soon(soon(sent).await.unwrap().json()).await.unwrap()
}

#[tokio::test]
async fn files_from_windows_are_read() {
    let server = ServerProcess::start(["--memory"]).await;
    let folder = tempfile::tempdir().unwrap();
    let url = server.url();
    let path = folder.path().join("file");
    let file = path.to_str().unwrap();
    let tokens = json!({ "tokens": [{ "name": "ada", "sha256": "a".repeat(64), "admin": true }] });
    let contract = reqwest::get(format!("{url}/_schema/contract.json")).await.unwrap().text().await.unwrap();
    for (text, arguments, expected) in [
        ("{\"then\":\n[{\"put\":{\"key\":\"ü\",\"value\":\"\"}}]}", &["kv", "txn", file][..], "\"succeeded\":true"),
        (r#"{"key":"ü"}"#, &["call", "get", "-"], "\"version\": 3"),
        (&format!("{tokens:#}"), &["token", "list", "--file", file], "ada\tadmin"),
        (&contract, &["schema", "diff", file, url], "nothing relevant has changed"),
    ] {
        for bytes in saved(text) {
            std::fs::write(&path, &bytes).unwrap();
            let mut command = command(url, arguments);
            let output = soon(command.stdin(std::fs::File::open(&path).unwrap()).output()).await.unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{arguments:?}: {output:?}");
        }
    }
    let [_, marked, utf16] = saved(r#"{"key":"ü"}"#);
    assert_eq!(post(url, "get", marked).await["version"], 3);
    assert!(post(url, "get", utf16).await["message"].as_str().unwrap().contains("UTF-16"));
}

#[tokio::test]
async fn misspelt_guards_and_filters_are_refused() {
    let (server, _folder) = super::server().await;
    let url = server.url();
    for (method, arguments, expected) in [
        ("put", json!({ "key": "k", "value": "", "version": 0, "Fence": { "lock": "l", "token": 1 } }), "`fence`?"),
        ("put", json!({ "key": "k", "value": "", "version": 0, "lease_id": 7 }), "`lease`?"),
        ("put", json!({ "key": "k", "value": "", "version": 0, "fense": null }), "`fence`?"),
        ("delete", json!({ "key": "k", "version": 1, "fenze": null }), "`fence`?"),
        ("range", json!({ "perfix": "a", "limit": 3 }), "`prefix`?"),
        ("range", json!({ "key": "a", "range_end": "b" }), "known fields are `prefix`"),
        ("watch", json!({ "start": "a", "previous": true }), "`ranges`"),
        ("watch", json!({ "ranges": [{ "key": "a" }] }), "known fields are `prefix`"),
    ] {
        let error = post(url, method, arguments.to_string()).await;
        assert!(error["code"] == "invalid_argument" && error["message"].to_string().contains(expected), "{error}");
    }
    let traced = json!({ "key": "k", "value": "", "version": 0, "request_id": 7 });
    assert_eq!(post(url, "put", traced.to_string()).await, json!({ "version": 1, "err": null }));

    let txn = |guard: &str| format!(r#"{{"if":[{{"key":"k",{guard}}}],"then":[{{"delete":{{"key":"k"}}}}]}}"#);
    let (code, _, error) = traitwire(url, &["kv", "txn", &txn(r#""revision":null"#)]).await;
    assert!(code == exit::USAGE && error.contains("`if[0].revision` is null"), "{error}");
    assert_eq!(traitwire(url, &["kv", "txn", &txn(r#""revision":null,"version":1.0"#)]).await.0, exit::SUCCESS);
}

#[tokio::test]
async fn settings_that_would_found_the_wrong_cluster_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let peers = "1=http://127.0.0.1:1, 2=http://127.0.0.1:2,";
    for (variable, value, more, code, expected) in [
        ("TRAITWIRE_PEER", peers, &[][..], exit::USAGE, "TRAITWIRE_PEER is unknown; did you mean TRAITWIRE_PEERS?"),
        ("TRAITWIRE_PEER", peers, &["--peers", peers], exit::SUCCESS, "did you mean TRAITWIRE_PEERS?"),
        ("TRAITWIRE_DATA_DIR", "d", &[], exit::USAGE, "did you mean TRAITWIRE_DATA?"),
        ("TRAITWIRE_DATA_DIR", "d", &["--data", "d"], exit::SUCCESS, "TRAITWIRE_DATA_DIR is unknown"),
        ("TRAITWIRE_DATA", "here\r", &[], exit::SUCCESS, "here\""),
        ("TRAITWIRE_CLUSTER", "a\r", &["--cluster", "b"], exit::SUCCESS, "\"cluster\": \"b\""),
        ("TRAITWIRE_DATA", "\r", &[], exit::USAGE, "TRAITWIRE_DATA"),
        ("TRAITWIRE_INSECURE", "true\r", &["--listen", "0.0.0.0:0"], exit::SUCCESS, "\"id\": 1"),
        ("TRAITWIRE_INSECURE", "false\r", &["--listen", "0.0.0.0:0"], exit::USAGE, "--insecure"),
        ("TRAITWIRE_DATA", "~/d", &[], exit::USAGE, "only a shell expands"),
        ("TRAITWIRE_DATA", "d # the data", &[], exit::USAGE, "a comment"),
        ("TRAITWIRE_CLUSTER", "a\u{1b}b", &[], exit::USAGE, "control character"),
        ("TRAITWIRE_QUOTA_BYTES", "64MB", &[], exit::SUCCESS, "\"quota_bytes\": 64000000"),
        ("TRAITWIRE_QUOTA_BYTES", "2", &[], exit::SUCCESS, "TRAITWIRE_QUOTA_BYTES is only a few bytes"),
        ("TRAITWIRE_PEERS", "1=http://127.0.0.1:7101,", &[], exit::SUCCESS, "TRAITWIRE_PEERS ends with a comma"),
        ("TRAITWIRE_DATA", "d# the big disk", &[], exit::SUCCESS, "a comment needs a line of its own"),
        ("TRAITWIRE_TOKEN_FILE", "tokens.json", &[], exit::SUCCESS, "did you mean TRAITWIRE_TOKENS?"),
        ("traitwire_peers", peers, &[], exit::SUCCESS, "is ignored: write TRAITWIRE_PEERS"),
        ("TRAITWIRE_ELECTION_TIMEOUT", "0.5s", &[], exit::SUCCESS, "\"election_timeout_ms\": 500"),
        ("TRAITWIRE_LOG_LEVEL", "INFO", &[], exit::SUCCESS, "\"id\": 1"),
    ] {
        let (ended, said) = run_in(folder.path(), &[(variable, value)], &[&["serve", "--check"], more].concat()).await;
        assert!(ended == code && said.contains(expected), "{variable}={value:?}: {ended} {said}");
    }
}

#[tokio::test]
async fn a_token_file_above_its_bound_is_refused_before_any_call() {
    let (server, folder) = super::server().await;
    for (bytes, is_refused) in [(64 << 10, false), ((64 << 10) + 1, true)] {
        std::fs::write(folder.path().join("token"), format!("secret{}", "\n".repeat(bytes - 6))).unwrap();
        let arguments = ["kv", "list", "--token-file", "token", "--endpoints", server.url()];
        let (code, said) = run_in(folder.path(), &[], &arguments).await;
        assert_eq!(code, if is_refused { exit::USAGE } else { exit::SUCCESS }, "{said}");
        assert_eq!(said.contains("more than 64 KiB"), is_refused, "{said}");
    }
}

#[tokio::test]
async fn a_token_goes_to_another_machine_in_clear_only_with_insecure() {
    let (server, folder) = super::server().await;
    std::fs::write(folder.path().join("token"), "secret").unwrap();
    // `127.1` leads to 127.0.0.1, but a client does not count that spelling as this machine.
    let url = server.url().replace("127.0.0.1", "127.1");
    for command in [
        &["kv", "list", "--endpoints", &url][..],
        &["call", "range", "{}", "--endpoints", &url],
        &["schema", "probe", &url],
    ] {
        let arguments = [command, &["--token-file", "token"]].concat();
        let (code, said) = run_in(folder.path(), &[], &arguments).await;
        assert!(code != exit::SUCCESS && said.contains("--insecure"), "{command:?}: {code} {said}");
        let (code, said) = run_in(folder.path(), &[("TRAITWIRE_INSECURE", "1")], &arguments).await;
        assert_eq!(code, exit::SUCCESS, "{command:?}: {said}");
    }
}

#[tokio::test]
async fn a_moment_may_begin_with_a_minus_and_a_doubtful_one_gets_a_warning() {
    let (server, _folder) = super::server().await;
    assert_eq!(traitwire(server.url(), &["kv", "put", "colour", "blue"]).await.0, exit::SUCCESS);
    for (since, has_warning) in [("-10h", false), ("now-10h", false), ("600M ago", true)] {
        let (code, out, err) = traitwire(server.url(), &["log", "--since", since]).await;
        assert!(code == exit::SUCCESS && out.contains("colour"), "{since}: {out} {err}");
        assert_eq!(err.matches("`M` is read as minutes").count(), usize::from(has_warning), "{since}: {err}");
    }
}

#[tokio::test]
async fn a_certificate_is_for_the_cluster_of_its_authority() {
    let folder = tempfile::tempdir().unwrap();
    for line in ["cert ca --dir . --cluster harbour", "cert node 1 --dir . --host localhost,"] {
        assert_eq!(run_in(folder.path(), &[], &line.split(' ').collect::<Vec<_>>()).await.0, exit::SUCCESS);
    }
    let check = ["serve", "--check", "--ca", "ca.pem", "--cert", "node-1.pem", "--key", "node-1.key"];
    let (_, said) = run_in(folder.path(), &[], &check).await;
    assert!(said.contains(r#""cluster": "harbour""#) && said.contains(r#""authorities": 1"#), "{said}");
}

#[tokio::test]
async fn control_characters_never_reach_a_terminal() {
    let server = ServerProcess::start(["--memory"]).await;
    let key = "a\u{202e}b";
    let value = "\u{9d}0;title\u{7f}\u{1b}[2J";
    assert_eq!(traitwire(server.url(), &["kv", "put", key, value]).await.0, exit::SUCCESS);
    let (_, listed, _) = traitwire(server.url(), &["kv", "list"]).await;
    assert_eq!(listed, "\"a\\u202eb\"\t1\t\"\\u009d0;title\\u007f\\u001b[2J\"\n");
    for arguments in [&["kv", "list", "--json"][..], &["kv", "export"]] {
        let (_, line, _) = traitwire(server.url(), arguments).await;
        let entry: Value = serde_json::from_str(&line).unwrap();
        assert!(line.is_ascii() && entry["key"] == key && entry["value"] == value, "{line:?}");
    }
    assert_eq!(traitwire(server.url(), &["kv", "get", key]).await.1, value, "a pipe gets the value as it is");
}
