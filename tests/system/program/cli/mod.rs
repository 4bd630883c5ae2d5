//! The output and the exit codes of the command line.
mod everyday;
pub(crate) mod help;
mod input;
mod json;
mod kubernetes;
mod lock;
mod lock_jobs;
mod options;
mod output;
mod values;
mod variables;
mod version;

use std::process::{Output, Stdio};

use crate::common::exit;
use crate::common::permit::Permit;
use crate::common::process::{ServerProcess, new_command, refusing_url};
use crate::common::wait::soon;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// A command that uses these endpoints.
fn command(url: &str, arguments: &[&str]) -> Command {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(arguments).env("TRAITWIRE_ENDPOINTS", url).stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn traitwire(url: &str, arguments: &[&str]) -> (i32, String, String) {
    let Output { status, stdout, stderr } = soon(command(url, arguments).output()).await.unwrap();
    (status.code().unwrap(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

/// A server with a temporary data folder.
async fn server() -> (ServerProcess, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    (ServerProcess::start(["--data".as_ref(), folder.path().as_os_str()]).await, folder)
}

#[tokio::test]
async fn keys_have_exit_codes() {
    let (server, _folder) = server().await;
    let run = |arguments: &'static [&'static str]| traitwire(server.url(), arguments);
    assert_eq!(run(&["kv", "get", "k"]).await.0, exit::NOT_FOUND);
    assert_eq!(run(&["kv", "put", "k", "v", "--version", "7"]).await.0, exit::NOT_FOUND);
    assert_eq!(run(&["kv", "put", "k", "v", "--version", "0"]).await.0, exit::SUCCESS);
    assert_eq!(run(&["kv", "put", "k", "w", "--version", "0"]).await.0, exit::CONFLICT);
    let (code, out, _) = run(&["kv", "get", "k", "--json"]).await;
    assert_eq!((code, out.as_str()), (exit::SUCCESS, "{\"value\":\"v\",\"version\":1}\n"));
    assert_eq!(run(&["kv", "put", "k"]).await.0, exit::USAGE);
    let longest = [u64::MAX.to_string(), (i64::MAX / 2).to_string()];
    for time in &longest {
        assert_eq!(traitwire(server.url(), &["kv", "get", "k", "--timeout", time]).await.0, exit::SUCCESS);
        let put = ["kv", "put", "k", "v", "--version", "0", "--timeout", time];
        assert_eq!(traitwire(server.url(), &put).await.0, exit::CONFLICT);
    }
}

#[tokio::test]
async fn keys_are_listed_deleted_watched_and_changed_together() {
    let (server, folder) = server().await;
    let run = |arguments: &[&str]| {
        let arguments: Vec<String> = arguments.iter().map(|it| (*it).to_owned()).collect();
        let url = server.url().to_owned();
        async move { traitwire(&url, &arguments.iter().map(String::as_str).collect::<Vec<_>>()).await }
    };
    let watch = ["kv", "watch", "a/", "--initial"];
    let mut watch = command(server.url(), &watch).stdout(Stdio::piped()).spawn().unwrap();
    let mut changes = BufReader::new(watch.stdout.take().unwrap()).lines();
    for (key, value) in [("a/1", "one"), ("a/2", "two\nlines"), ("b", "")] {
        assert_eq!(run(&["kv", "put", key, value]).await.0, exit::SUCCESS);
    }
    assert_eq!(run(&["kv", "list"]).await.1, "a/1\t1\tone\na/2\t1\t\"two\\nlines\"\nb\t1\t\"\"\n");
    assert_eq!(run(&["kv", "list", "a/", "--keys-only"]).await.1, "a/1\t1\na/2\t1\n");
    assert_eq!(run(&["kv", "delete", "a/1", "--version", "2"]).await.0, exit::CONFLICT);
    assert_eq!(run(&["kv", "delete", "a/1", "--version", "1"]).await.0, exit::SUCCESS);
    assert_eq!(run(&["kv", "delete", "a/1", "--version", "1"]).await.0, exit::NOT_FOUND);

    let file = folder.path().join("txn.json");
    std::fs::write(&file, r#"{"if":[{"key":"a/2","version":1}],"then":[{"delete":{"key":"a/2"}}]}"#).unwrap();
    let file = file.to_str().unwrap();
    let (code, out, error) = run(&["kv", "txn", file]).await;
    assert!(code == exit::SUCCESS && out.contains(r#""results":[{"delete":{"version":1}}]"#), "{out}{error}");
    assert_eq!(run(&["kv", "txn", file]).await.0, exit::CONFLICT);
    // A mistake must not drop a condition.
    let unconditional = r#"{"fi":[{"key":"b","version":9}],"then":[{"delete":{"key":"b"}}]}"#;
    std::fs::write(file, unconditional).unwrap();
    let (code, _, error) = run(&["kv", "txn", file]).await;
    assert!(code == exit::USAGE && error.contains("`fi` is an unknown field"), "{code} {error}");
    let two_in_one = r#"{"then":[{"put":{"key":"b","value":""},"delete":{"key":"b"}}]}"#;
    std::fs::write(file, two_in_one).unwrap();
    let (code, _, error) = run(&["kv", "txn", file]).await;
    assert!(code == exit::USAGE && error.contains("`then[0]`"), "{code} {error}");

    let mut seen = Vec::new();
    while seen.len() < 4 {
        let line = soon(changes.next_line()).await.unwrap().unwrap();
        let change: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(change["kind"], if seen.len() < 2 { "put" } else { "delete" });
        seen.push((change["key"].as_str().unwrap().to_owned(), change["version"].as_u64().unwrap()));
    }
    let expected = [("a/1", 1), ("a/2", 1), ("a/1", 0), ("a/2", 0)];
    assert_eq!(seen, expected.map(|(key, version)| (key.to_owned(), version)));
}

#[tokio::test]
async fn a_fence_refuses_a_late_holder() {
    let (server, folder) = server().await;
    let url = server.url();
    let script = r#"echo $TRAITWIRE_LOCK_TOKEN && "$0" kv put k v --fence job=$TRAITWIRE_LOCK_TOKEN"#;
    let locked = ["lock", "job", "--", "sh", "-c", script, env!("CARGO_BIN_EXE_traitwire")];
    let (code, token, error) = traitwire(url, &locked).await;
    assert_eq!(code, exit::SUCCESS, "{error}");
    let fence = format!("job={}", token.trim());
    let options = ["--version", "1", "--fence", fence.as_str()];
    for late in [&["kv", "put", "k", "w"][..], &["kv", "delete", "k"][..]] {
        let (code, _, error) = traitwire(url, &[late, &options[..]].concat()).await;
        assert!(code == exit::FAILED && error.contains("is no longer held"), "{code} {error}");
    }
    let file = folder.path().join("txn.json");
    std::fs::write(&file, r#"{"then":[{"delete":{"key":"k"}}]}"#).unwrap();
    let (code, _, error) = traitwire(url, &["kv", "txn", file.to_str().unwrap(), "--fence", fence.as_str()]).await;
    assert!(code == exit::FAILED && error.contains("is no longer held"), "{code} {error}");
    assert_eq!(traitwire(url, &["kv", "get", "k"]).await.1, "v");
    assert_eq!(traitwire(url, &["kv", "put", "k", "w", "--fence", "job="]).await.0, exit::USAGE);
}

#[tokio::test]
async fn calls_show_the_reply_or_what_is_wrong() {
    let (server, _folder) = server().await;
    let run = |arguments: &'static [&'static str]| traitwire(server.url(), arguments);
    let (code, out, _) = run(&["call", "put", r#"{"key":"k","value":"v","version":0}"#]).await;
    assert_eq!((code, out.contains("\"version\": 1")), (exit::SUCCESS, true), "{out}");
    let (code, _, error) = run(&["call", "put", r#"{"key":"k","value":"v","version":-1}"#]).await;
    assert_eq!((code, error.contains("`version`")), (exit::USAGE, true), "{error}");
    assert_eq!(run(&["call", "put", "{"]).await.0, exit::USAGE);
    let (code, out, _) = run(&["schema", "list"]).await;
    assert_eq!((code, out.contains("get") && out.contains("src/services/kv.rs")), (exit::SUCCESS, true), "{out}");
}

/// `demo` succeeds, and a missing server has an exit code of its own.
#[tokio::test]
async fn the_demo_succeeds_and_an_absent_server_is_reported() {
    let _permit = Permit::for_nodes(3).await;
    let (code, out, error) = traitwire("", &["demo"]).await;
    assert_eq!((code, out.ends_with("all steps succeeded\n")), (exit::SUCCESS, true), "{out}{error}");
    let (code, _, error) = traitwire(&refusing_url(), &["kv", "get", "k", "--timeout", "1"]).await;
    assert_eq!((code, error.contains("refused")), (exit::FAILED, true), "{error}");
}

/// `serve --check` refuses what `serve` would refuse, and changes nothing.
#[tokio::test]
async fn settings_are_checked_without_a_start() {
    let (server, folder) = server().await;
    drop(server);
    let data = folder.path().to_str().unwrap();
    let check = async |more: &[&str]| {
        let arguments = [&["serve", "--check", "--data", data], more].concat();
        traitwire("http://127.0.0.1:1", &arguments).await
    };
    let (code, out, err) = check(&["--election-timeout", "1s"]).await;
    assert_eq!(code, exit::SUCCESS, "{err}");
    let settings: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&settings["id"], &settings["options"]["election_timeout_ms"]), (&1.into(), &1_000.into()));
    for (more, code, reason) in [
        (&["--id", "2"][..], exit::FAILED, "belongs to node 1"),
        (&["--listen", "0.0.0.0:7101"], exit::USAGE, "other machines can reach"),
        (&["--metrics-listen", "127.0.0.1:7101"], exit::USAGE, "must differ"),
        (&["--heartbeat", "150ms"], exit::USAGE, "--heartbeat"),
        (&["--tokens", "tokens.json"], exit::USAGE, "--cert"),
    ] {
        let (ended, out, err) = check(more).await;
        assert!(ended == code && err.contains(reason) && out.is_empty(), "{more:?}: {ended} {out} {err}");
    }
    // A variable stands for an option, unless that is given.
    let mut command = command("http://127.0.0.1:1", &["serve", "--check", "--data", data]);
    let Output { stdout, .. } = soon(command.env("TRAITWIRE_HEARTBEAT", "20ms").output()).await.unwrap();
    assert!(String::from_utf8(stdout).unwrap().contains("\"heartbeat_ms\": 20"));
}

#[tokio::test]
async fn a_check_finds_a_data_folder_that_cannot_be_created() {
    let folder = tempfile::tempdir().unwrap();
    // Permissions would not stop root.
    std::os::unix::fs::symlink(folder.path().join("unmounted"), folder.path().join("link")).unwrap();
    for (name, expected) in [("new/data", exit::SUCCESS), ("link/data", exit::FAILED)] {
        let data = folder.path().join(name);
        let arguments = ["serve", "--check", "--data", data.to_str().unwrap()];
        let (code, _, error) = traitwire("http://127.0.0.1:1", &arguments).await;
        assert_eq!(
            (code, error.contains("cannot create files")),
            (expected, expected == exit::FAILED),
            "{name}: {error}"
        );
    }
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "a check creates nothing");
}

#[tokio::test]
async fn commands_for_nodes_refuse_etcd_and_keep_its_password() {
    for arguments in [&["status"][..], &["member", "list"][..], &["call", "get", "{}"][..]] {
        let (code, out, error) = traitwire("etcd://ada:sesame@127.0.0.1:1", arguments).await;
        assert!(
            code == exit::USAGE && !format!("{out}{error}").contains("sesame"),
            "{arguments:?}: {code} {out} {error}"
        );
    }
}

#[tokio::test]
async fn neither_an_invalid_url_nor_the_help_shows_a_password() {
    for url in ["etcd://ada:sesame@a:x", "etcd://ada:sesame/@a", "etcd://ada:sesame,1@a", "ectd://ada:sesame@a"] {
        for (last, expected) in [("k", exit::USAGE), ("--help", exit::SUCCESS)] {
            let (code, out, error) = traitwire(url, &["kv", "get", last]).await;
            assert!(code == expected && !format!("{out}{error}").contains("sesame"), "{url}: {code} {out} {error}");
        }
    }
}
