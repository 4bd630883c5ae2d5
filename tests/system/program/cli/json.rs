//! Failures as JSON, and wrong usage.

use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::net::TcpListener;

use crate::common::exit;
use crate::common::process::refusing_url;
use crate::common::wait::soon;
use crate::program::cli::{server, traitwire};

/// Runs a command that fails. Returns its exit code and the error object, which is the last line of standard output.
/// Nothing is on standard error.
async fn failure(url: &str, arguments: &[&str]) -> (i32, Value) {
    let (code, out, error) = traitwire(url, arguments).await;
    let last: Value = serde_json::from_str(out.lines().last().unwrap_or_default())
        .unwrap_or_else(|why| panic!("{arguments:?}: {why}: {out}{error}"));
    assert_eq!(error, "", "{arguments:?}");
    assert!(last["error"]["message"].as_str().is_some_and(|message| !message.is_empty()), "{arguments:?}: {out}");
    (code, last["error"].clone())
}

#[tokio::test]
async fn failures_are_json_where_the_output_is() {
    let (server, _folder) = server().await;
    for version in 0..3 {
        let version = version.to_string();
        assert_eq!(traitwire(server.url(), &["kv", "put", "k", "v", "--version", &version]).await.0, exit::SUCCESS);
    }
    let nobody = refusing_url();
    let here = server.url();
    let gone = nobody.as_str();
    for (url, arguments, code, name) in [
        (here, &["kv", "get", "missing", "--json"][..], exit::NOT_FOUND, "no_key"),
        (here, &["kv", "put", "missing", "v", "--version", "7", "--json"], exit::NOT_FOUND, "no_key"),
        (here, &["kv", "put", "k", "v", "--json"], exit::CONFLICT, "version"),
        (here, &["kv", "get", "--json"], exit::USAGE, "usage"),
        (here, &["kv", "put", "k", "--json"], exit::USAGE, "usage"),
        (here, &["kv", "get", "", "--json"], exit::USAGE, "usage"),
        (here, &["kv", "get", "k", "--json", "--endpoints", "ftp://h"], exit::USAGE, "usage"),
        (gone, &["kv", "get", "k", "--json", "--timeout", "300ms"], exit::FAILED, "unavailable"),
        (gone, &["kv", "put", "k", "v", "--json", "--timeout", "300ms"], exit::FAILED, "unavailable"),
        (gone, &["status", "--json"], exit::FAILED, "no_leader"),
        (gone, &["schema", "diff", "no-such-file", "self", "--format", "json"], exit::USAGE, "usage"),
        (gone, &["schema", "probe", gone, "--format=json"], exit::USAGE, "usage"),
        (gone, &["debug", "wal", "no-such-folder", "--json"], exit::FAILED, "failed"),
    ] {
        let (found, error) = failure(url, arguments).await;
        assert_eq!((found, error["code"].as_str()), (code, Some(name)), "{arguments:?}: {error}");
    }
    let (_, error) = failure(here, &["kv", "put", "k", "v", "--version", "1", "--json"]).await;
    assert_eq!(error["version"], 3);
    let (_, error) = failure(gone, &["kv", "put", "k", "v", "--json", "--timeout", "300ms"]).await;
    assert_eq!(error["executed"], "no");
}

/// Without --json, failures are sentences without repetitions.
#[tokio::test]
async fn messages_say_what_is_wrong() {
    let (server, _folder) = server().await;
    assert_eq!(traitwire(server.url(), &["kv", "put", "k", "v"]).await.0, exit::SUCCESS);
    assert_eq!(traitwire(server.url(), &["kv", "put", "k", "v", "--version", "1"]).await.0, exit::SUCCESS);
    let (code, out, error) = traitwire(server.url(), &["kv", "put", "k", "v"]).await;
    assert_eq!((code, out.as_str()), (exit::CONFLICT, ""));
    assert_eq!(error, "traitwire: the key has another version: 2; to change it anyway, use --version 2 or --force\n");
    let nobody = refusing_url();
    for arguments in [&["kv", "get", "k", "--timeout", "300ms"][..], &["lock", "l", "--timeout", "300ms", "--", "true"]]
    {
        let (_, _, error) = traitwire("http://127.0.0.1:1", arguments).await;
        assert_eq!(error.matches("unavailable").count(), 1, "{error}");
        assert!(error.contains("refused"), "{error}");
    }
    // A node without a majority.
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().to_str().unwrap();
    let peers = format!("1=http://127.0.0.1:1,2={nobody},3={}", refusing_url());
    let alone = crate::program::cli::ServerProcess::start(["--data", folder, "--peers", &peers]).await;
    for arguments in [&["kv", "get", "k", "--timeout", "1"][..], &["kv", "put", "k", "v", "--timeout", "1"]] {
        let (code, _, error) = traitwire(alone.url(), arguments).await;
        assert_eq!((code, error.contains("no leader is known")), (exit::FAILED, true), "{error}");
    }
}

/// Wrong usage is reported before anything is done, and always with exit code 2.
#[tokio::test]
async fn wrong_usage_has_one_exit_code() {
    let urls = ["", "127.0.0.1:7101", "ftp://127.0.0.1:7101", "http://", "http://h:99999", "http://a,,http://b"];
    let commands: &[&[&str]] = &[
        &["kv", "get", "k"],
        &["kv", "put", "k", "v"],
        &["lock", "l", "--", "true"],
        &["lock", "l", "--break"],
        &["call", "get"],
        &["status"],
    ];
    for url in urls {
        for command in commands {
            let (code, _, error) = traitwire(url, command).await;
            assert_eq!(
                (code, error.contains("is not a valid server URL")),
                (exit::USAGE, true),
                "{url} {command:?}: {error}"
            );
        }
    }
    for arguments in [
        &["schema", "probe", "localhost:7101"][..],
        &["schema", "diff", "ftp://127.0.0.1:1", "self"],
        &["schema", "show", "no-such-method"],
        &["kv", "get", "k", "--timeout", "0"],
        &["kv", "get", "k", "--timeout", "-1"],
        &["call", "get", "{}", "--timeout", "soon"],
        &["status", "--timeout", "1x"],
    ] {
        assert_eq!(traitwire("http://127.0.0.1:1", arguments).await.0, exit::USAGE, "{arguments:?}");
    }
}

/// No command waits longer than --timeout for a server that accepts connections and never answers.
#[tokio::test]
async fn timeouts_hold_for_every_command() {
    /// Without the option, a call waits for this long or longer.
    const DEFAULT_TIMEOUT_MIN: Duration = Duration::from_secs(5);
    for (arguments, expected) in [
        (&["kv", "get", "k"][..], exit::FAILED),
        (&["kv", "put", "k", "v"], exit::FAILED),
        (&["call", "get", "{\"key\":\"k\"}"], exit::FAILED),
        (&["call", "get", "{\"key\":\"k\"}", "--no-check"], exit::FAILED),
        (&["status"], exit::FAILED),
        (&["schema", "probe", "URL"], exit::USAGE),
        (&["schema", "diff", "URL", "self"], exit::USAGE),
        (&["lock", "l", "--break"], exit::LOCK_FAILED),
    ] {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let with_url = arguments.iter().map(|argument| if *argument == "URL" { url.as_str() } else { argument });
        let arguments: Vec<_> = with_url.chain(["--timeout", "300ms"]).collect();
        // The time counts from the first connection. Before that the binary computes, which takes long on a busy
        // machine. After it, the binary only waits for a timer.
        let connected = async { (soon(silent.accept()).await.unwrap(), Instant::now()) };
        let ((code, _, error), (_socket, connected_at)) = tokio::join!(traitwire(&url, &arguments), connected);
        let waited = connected_at.elapsed();
        assert_eq!(code, expected, "{arguments:?}: {error}");
        assert!(waited < DEFAULT_TIMEOUT_MIN, "{arguments:?} has waited for {waited:?}");
    }
}
