//! Overwriting, counting, moving and keeping keys, and writes whose outcome is unknown.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::{command, server, traitwire};
use crate::common::exit;
use crate::common::process::ServerProcess;
use crate::common::wait::{PATIENCE, soon, until};

/// Runs a command line whose words have no spaces.
async fn run(url: &str, line: &str) -> (i32, String, String) {
    traitwire(url, &line.split(' ').collect::<Vec<_>>()).await
}

/// Imports from standard input.
async fn import(url: &str, lines: &[u8]) -> (i32, String) {
    let mut child = command(url, &["kv", "import"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(lines).await.unwrap();
    let output = soon(child.wait_with_output()).await.unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn sorted(lines: &str) -> Vec<&str> {
    let mut lines: Vec<_> = lines.lines().collect();
    lines.sort_unstable();
    lines
}

fn lines(entries: impl IntoIterator<Item = (String, String)>) -> String {
    entries.into_iter().map(|(key, value)| format!("{}\n", json!({ "key": key, "value": value }))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_has_one_revision_while_a_key_moves() {
    let server = ServerProcess::start(["--memory"]).await;
    let url = server.url();
    let keys = lines((0..3_000).map(|number| (format!("k/{number:04}"), String::new())));
    assert_eq!(import(url, keys.as_bytes()).await.0, exit::SUCCESS);
    let client = traitwire::RpcClient::new(url.to_owned(), 0);
    let moves = async {
        // The key goes from the first page of a list to the last, and back.
        for [from, to] in [["k/0000", "k/last"], ["k/last", "k/0000"]].into_iter().cycle() {
            let txn = json!({ "then": [{ "delete": { "key": from } }, { "put": { "key": to, "value": "" } }] });
            let _: serde_json::Value = client.try_call("txn", &txn).await.unwrap();
        }
    };
    let counts = async {
        for _ in 0..8 {
            assert_eq!(run(url, "kv list k/ --count").await.1, "3000\n");
        }
    };
    tokio::select! {
        () = moves => {}
        () = counts => {}
    }
}

#[tokio::test]
async fn keys_are_changed_without_their_versions() {
    let server = ServerProcess::start(["--memory"]).await;
    let url = server.url();
    let many = lines((0..300).map(|number| (format!("many/{number:03}"), String::new())));
    assert_eq!(import(url, many.as_bytes()).await, (exit::SUCCESS, "imported 300 keys\n".to_owned()));
    for (line, code, out) in [
        ("kv put many v --force --json", exit::SUCCESS, "{\"version\":1}\n"),
        ("kv put many w --force --json", exit::SUCCESS, "{\"version\":2}\n"),
        ("kv list many/ --count", exit::SUCCESS, "300\n"),
        ("kv list many --count --limit 7 --json", exit::SUCCESS, "{\"count\":7}\n"),
        ("kv list many --limit 2 --keys-only", exit::SUCCESS, "many\t2\nmany/000\t1\n"),
        ("kv delete many/ --prefix --fence l=1", exit::FAILED, ""),
        ("kv delete many/ --prefix --json", exit::SUCCESS, "{\"deleted\":300}\n"),
        ("kv list", exit::SUCCESS, "many\t2\tw\n"),
        ("kv delete many", exit::USAGE, ""),
        ("kv delete many --force", exit::SUCCESS, ""),
        ("kv delete many --force", exit::NOT_FOUND, ""),
    ] {
        let (ended, printed, error) = run(url, line).await;
        assert_eq!((ended, printed.as_str()), (code, out), "{line}: {error}");
    }
    for line in [format!("--endpoints {url}, kv list --count"), format!("kv --endpoints={url} list --count")] {
        assert_eq!(run("http://127.0.0.1:1", &line).await.1, "0\n");
    }
}

#[tokio::test]
async fn a_key_lasts_as_long_as_its_lease_is_kept_alive() {
    let (server, _folder) = server().await;
    let url = server.url();
    let (_, written, _) = run(url, "kv put kept v --ttl 4s --json").await;
    let lease = serde_json::from_str::<serde_json::Value>(&written).unwrap()["lease"].to_string();
    let mut keeper = command(url, &["lease", "keep-alive", &lease]).stderr(Stdio::null()).spawn().unwrap();
    assert_eq!(run(url, "kv put brief v --ttl 4500ms").await.0, exit::SUCCESS);
    until(PATIENCE, "the end of a lease", async || (run(url, "kv get brief").await.0 == exit::NOT_FOUND).then_some(()))
        .await;
    assert_eq!(run(url, "kv get kept").await.1, "v");
    assert_eq!(run(url, &format!("lease revoke {lease}")).await.0, exit::SUCCESS);
    assert_eq!(soon(keeper.wait()).await.unwrap().code(), Some(exit::FAILED));
}

#[tokio::test]
async fn an_export_is_imported_byte_for_byte() {
    let (from, folder) = server().await;
    let to = ServerProcess::start(["--memory"]).await;
    let odd = ["", "a\r\nb\r\n", "\u{feff}ü\0", &"x".repeat(700_000)]
        .map(|it| (format!("z/{}", it.chars().count()), it.into()));
    let mut entries: Vec<_> =
        (0..1_500).map(|number| (format!("k{number}\r"), number.to_string())).chain(odd).collect();
    entries.sort();
    let expected = lines(entries.clone());
    // The later line counts, however far apart the two are.
    let outdated = lines(entries.iter().rev().take(200).map(|(key, _)| (key.clone(), "outdated".to_owned())));
    let saved = format!("\u{feff}{outdated}\n{expected}").replace('\n', "\r\n");
    assert_eq!(import(from.url(), saved.as_bytes()).await.0, exit::SUCCESS);
    assert_eq!(run(from.url(), "kv put leased v --ttl 1h").await.0, exit::SUCCESS);
    let (code, exported, summary) = run(from.url(), "kv export").await;
    assert!(
        code == exit::SUCCESS && sorted(&exported) == sorted(&expected) && summary.contains("left out 1 with a lease"),
        "{summary}"
    );

    let path = folder.path().join("keys.jsonl");
    let line = format!("kv import {}", path.display());
    for (bad, reason) in [
        (r#"{"key":"a","valeu":"1"}"#, "unknown field `valeu`"),
        (r#"{"key":"","value":""}"#, "1 to 65536 bytes"),
        (r#"["a","1"]"#, "a line of its own"),
        ("{\0\"\0", "has a NUL"),
    ] {
        std::fs::write(&path, format!("{exported}{bad}")).unwrap();
        let (code, _, error) = run(to.url(), &line).await;
        assert!(code == exit::USAGE && error.contains("line 1505") && error.contains(reason), "{error}");
    }
    assert_eq!(run(to.url(), "kv list --count").await.1, "0\n");
    std::fs::write(&path, &exported).unwrap();
    assert_eq!(run(to.url(), &line).await.0, exit::SUCCESS);
    assert!(sorted(&run(to.url(), "kv export").await.1) == sorted(&expected));
}

#[tokio::test]
async fn imports_take_arrays_lists_and_exports_of_consul() {
    let server = ServerProcess::start(["--memory"]).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys");
    for (text, code, says) in [
        (
            &b"[\n\t{\n\t\t\"key\": \"a\",\n\t\t\"flags\": 4,\n\t\t\"value\": \"w7w=\"\n\t}\n]"[..],
            exit::SUCCESS,
            "Consul flags: 1",
        ),
        (br#"[{"key":"b","value":"w7w="},{"key":"c","value":"\"}\\"}]"#, exit::SUCCESS, "imported 2 keys"),
        (br#"{"key":"x","value":"","version":1,"revision":2,"lease":1}"#, exit::SUCCESS, "have a lease: 1"),
        (br#"{"key":"b","value":"w7w=","lease":0}"#, exit::SUCCESS, "imported 1 key"),
        (br#"[{"Key":"x","Flags":0,"Value":"MQ==","Session":"adf4"}]"#, exit::SUCCESS, "session holds them: 1"),
        (b"[]", exit::SUCCESS, "imported 0 keys"),
        (b"[{\"key\":\"x\",\n\"value\":\"\"},\n", exit::USAGE, "line 3: the array has no `]`"),
        (br#"[{"key":"x","flags":null,"value":"/w=="}]"#, exit::USAGE, "`x`: the value is not UTF-8"),
        (b"\x1f\x8b\x08\0", exit::USAGE, "cannot begin with '\\u{1f}'"),
        (b"\r\n", exit::USAGE, "is empty"),
    ] {
        std::fs::write(&path, text).unwrap();
        let (ended, _, error) = run(server.url(), &format!("kv import {}", path.display())).await;
        assert!(ended == code && error.contains(says), "{says}: {ended} {error}");
    }
    let expected = lines([("a", "ü"), ("b", "w7w="), ("c", "\"}\\")].map(|(key, value)| (key.into(), value.into())));
    assert_eq!(sorted(&run(server.url(), "kv export").await.1), sorted(&expected));
    assert_eq!(import(server.url(), b"").await.0, exit::SUCCESS);
}

#[tokio::test]
#[ignore = "writes values of 3 MiB"]
async fn a_value_that_only_a_plain_put_can_write_is_imported() {
    let (server, _folder) = server().await;
    let value = "x".repeat(3_145_588);
    let input = lines([("k".into(), "old".into()), ("k".into(), value.clone())]);
    assert_eq!(import(server.url(), input.as_bytes()).await, (exit::SUCCESS, "imported 2 keys\n".to_owned()));
    assert!(run(server.url(), "kv get k").await.1 == value);
}

/// Starts a relay that passes requests on, and no more replies once a request has named the key `doubt`.
async fn relay(target: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = target.replace("http://", "");
    let url = format!("http://{}", listener.local_addr().unwrap());
    let is_mute = Arc::new(AtomicBool::new(false));
    let pass = |mut from: OwnedReadHalf, mut to: OwnedWriteHalf, is_mute: Arc<AtomicBool>, is_reply: bool| async move {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            let has = |word: &[u8]| !is_reply && bytes[..count].windows(word.len()).any(|it| it == word);
            // Its frames are masked.
            if has(b"websocket") {
                return;
            }
            let is_named = has(b"doubt");
            let is_muted = is_mute.fetch_or(is_named, Ordering::SeqCst) && is_reply;
            if !is_muted && to.write_all(&bytes[..count]).await.is_err() {
                return;
            }
        }
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let client = client.into_split();
            let server = TcpStream::connect(&target).await.unwrap().into_split();
            tokio::spawn(pass(client.0, server.1, is_mute.clone(), false));
            tokio::spawn(pass(server.0, client.1, is_mute.clone(), true));
        }
    });
    url
}

#[tokio::test]
async fn a_write_whose_answer_is_lost_exits_with_5() {
    let server = ServerProcess::start(["--memory"]).await;
    let lose_answer = async |(line, code): (&str, i32)| {
        let line = format!("{line} --timeout 3");
        let (ended, _, error) = run(&relay(server.url()).await, &line).await;
        assert_eq!((ended, error.contains("may or may not")), (code, code == exit::MAYBE), "{line}: {error}");
        // Where nothing listens, nothing was applied.
        assert_eq!(run("http://127.0.0.1:1", &line).await.0, exit::FAILED, "{line}");
    };
    let lines = [
        ("kv put doubt v", exit::MAYBE),
        ("kv put doubt v --force", exit::MAYBE),
        ("kv delete doubt --version 1", exit::MAYBE),
        (r#"kv txn {"then":[{"delete":{"key":"doubt"}}]}"#, exit::MAYBE),
        (r#"call put {"key":"doubt","value":"v","version":0}"#, exit::MAYBE),
        (r#"call get {"key":"doubt"}"#, exit::FAILED),
        ("kv get doubt", exit::FAILED),
    ];
    futures_util::future::join_all(lines.map(lose_answer)).await;
}
