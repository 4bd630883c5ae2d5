//! `traitwire call` and `traitwire schema show`: arguments that do not fit are reported before anything is sent.
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::common::exit;
use crate::common::machines::{Machines, Program};
use crate::common::process::{Process, ServerProcess, example, new_command, refusing_url};
use crate::common::wait::soon;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use traitwire_kv::index::SERVICES;

/// Exit code, standard output, standard error.
type Finished = (i32, String, String);

fn ended(Output { status, stdout, stderr }: Output) -> Finished {
    (status.code().unwrap(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

fn command(url: &str, arguments: &[&str]) -> Command {
    let mut command = new_command(env!("CARGO_BIN_EXE_traitwire"));
    command.args(arguments).env("TRAITWIRE_ENDPOINTS", url).kill_on_drop(true);
    command
}

async fn traitwire(url: &str, arguments: &[&str]) -> Finished {
    ended(soon(command(url, arguments).output()).await.unwrap())
}

async fn server() -> (ServerProcess, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    (ServerProcess::start(["--data".as_ref(), folder.path().as_os_str()]).await, folder)
}

/// A command that does not fit changes nothing, and its caller learns that.
#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_command_is_not_executed() {
    let (server, _folder) = server().await;
    for command in [r#"{"put":{"key":1}}"#, r#"{"no_such_command":{}}"#, "7"] {
        let body = format!(r#"{{"command":{command}}}"#);
        let sent = reqwest::Client::new().post(format!("{}/rsm.submit", server.url())).body(body).send();
        let reply = soon(sent).await.unwrap().text().await.unwrap();
        assert!(reply.contains(r#""executed":"no""#), "{command}: {reply}");
    }
}

/// A server of these routes; its URL.
async fn foreign(routes: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });
    url
}

#[tokio::test]
async fn arguments_that_do_not_fit_are_not_sent() {
    let (server, _folder) = server().await;
    let good = r#"{"key":"k","value":"v","version":0}"#;
    for (method, arguments, said) in [
        (
            "put",
            r#"{"key":"k","value":"v","version":-1}"#,
            "`version` must be an integer from 0 to 18446744073709551615",
        ),
        ("put", r#"{"key":"k","value":"v","version":18446744073709551616}"#, "`version` must be an integer"),
        ("put", r#"{"key":"k","value":"v"}"#, "`version` is missing"),
        ("put", r#"{"key":"k","value":"v","vresion":0}"#, "`vresion` is an unknown field; did you mean `version`?"),
        (
            "put",
            r#"{"key":"k","value":"v","version":0,"x":1}"#,
            "`x` is an unknown field; known fields are `fence`, `key`, `lease`, `value`, `version`",
        ),
        ("put", r#"{"key":"","value":"v","version":0}"#, "`key` must have 1 to 65536 bytes, not 0"),
        ("put", "[1]", "the value must be an object, not a list"),
        (
            "rsm.submit",
            r#"{"ticket":{"session":1,"number":"1","answered_below":0},"command":1}"#,
            "`ticket.number` must be an integer",
        ),
        (
            "raft.append_entries",
            r#"{"sender":{},"args":{"entries":[{"term":1,"payload":"blnk"}]}}"#,
            "did you mean \"blank\"?",
        ),
        ("gte", r#"{"key":"k"}"#, "has no method `gte`; did you mean `get`?"),
        ("unheard_of", "{}", "has no method `unheard_of`; its methods are "),
        ("put", "{", "the arguments are not JSON"),
        ("put", "@args.json", "`- < FILE`"),
        ("put", "args.json", "`- < FILE`"),
    ] {
        // A busy machine may take long to write the first document.
        let (code, out, error) = traitwire(server.url(), &["call", method, arguments, "--timeout", "60"]).await;
        assert_eq!((code, out.as_str()), (exit::USAGE, ""), "{method} {arguments}: {error}");
        assert!(error.contains(said), "{method} {arguments}: {error}");
    }
    let (code, out, error) = traitwire(server.url(), &["call", "put", good]).await;
    assert_eq!(
        (code, error.as_str()),
        (exit::SUCCESS, ""),
        "something was written before, or the check refuses what is good: {out}"
    );
    assert_eq!(out, "{\n  \"version\": 1,\n  \"err\": null\n}\n");

    // Without the check, the server decides, and it ignores fields that it does not know.
    let unchecked = |arguments| ["call", "--no-check", "put", arguments];
    let (code, _, error) = traitwire(server.url(), &unchecked(r#"{"key":"k","value":"v","version":-1}"#)).await;
    assert!(code == exit::FAILED && error.contains("invalid_argument"), "{code} {error}");
    let more = r#"{"key":"k","value":"v","version":1,"x":1}"#;
    assert_eq!(traitwire(server.url(), &unchecked(more)).await.0, exit::SUCCESS);
    let (code, _, error) = traitwire(server.url(), &["call", "--no-check", "gte"]).await;
    assert!(code == exit::FAILED && error.contains("unimplemented"), "{code} {error}");
}

#[tokio::test]
async fn arguments_come_from_standard_input_too() {
    let (server, _folder) = server().await;
    let mut child = command(server.url(), &["call", "put", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(br#"{"key":"k","value":"from a pipe","version":0}"#).await.unwrap();
    drop(input);
    let (code, out, error) = ended(soon(child.wait_with_output()).await.unwrap());
    assert_eq!((code, out.contains("\"version\": 1")), (exit::SUCCESS, true), "{error}");
}

/// The schemas of a server may be missing or invalid. The call is made all the same.
#[tokio::test]
async fn a_server_without_schemas_gets_the_call_all_the_same() {
    let called = Arc::new(AtomicUsize::new(0));
    let echo = || {
        let called = called.clone();
        post(move |body: String| async move {
            called.fetch_add(1, Ordering::Relaxed);
            body
        })
    };
    let index = |text: &'static str| Router::new().route("/_schema", get(move || async move { text }));
    let no_document = r#"{"services":[{"methods":[{"name":"echo","arguments":{"href":"http://127.0.0.1:9/x"}}]}]}"#;
    let missing = r#"{"services":[{"methods":[{"name":"echo","arguments":{"href":"_schema/types/No.json"}}]}]}"#;
    for (documents, said) in [
        (Router::new(), "answers 404"),
        (index("<html>"), "does not send valid JSON"),
        (index("[]"), "publishes no schemas"),
        (index(no_document), "publishes no schema of `echo`"),
        (index(missing), "_schema/types/No.json answers 404"),
    ] {
        let before = called.load(Ordering::Relaxed);
        let url = foreign(documents.route("/echo", echo())).await;
        let (code, out, error) = traitwire(&url, &["call", "echo", r#"{"a":1}"#]).await;
        assert_eq!((code, out.as_str()), (exit::SUCCESS, "{\n  \"a\": 1\n}\n"), "{error}");
        assert!(error.contains("the arguments are not checked") && error.contains(said), "{error}");
        assert_eq!(called.load(Ordering::Relaxed), before + 1);
    }
    let endless = r##"{"$ref":"#/$defs/A","$defs":{"A":{"$ref":"#/$defs/A"}}}"##;
    let routes = index(missing).route("/_schema/types/No.json", get(move || async move { endless }));
    let (code, _, error) = traitwire(&foreign(routes.route("/echo", echo())).await, &["call", "echo"]).await;
    assert!(code == exit::SUCCESS && error.contains("too complex"), "{code} {error}");
}

#[tokio::test]
async fn unreachable_nodes_are_skipped() {
    let (server, _folder) = server().await;
    let put = ["call", "put", r#"{"key":"k","value":"v","version":0}"#];
    let some = format!("{},{}", refusing_url(), server.url());
    assert_eq!(traitwire(&some, &put).await.0, exit::SUCCESS);
    let (code, _, error) = traitwire(&format!("{},{}", refusing_url(), refusing_url()), &put).await;
    assert!(code == exit::FAILED && error.matches("efused").count() == 2, "{code} {error}");
    let (code, _, error) = traitwire(&refusing_url(), &["call", "--no-check", "get"]).await;
    assert!(code == exit::FAILED && error.contains("efused"), "{code} {error}");

    // A node that answers with an error is not away, and a call that may have been executed is not repeated.
    let broken = Router::new().fallback(|| async { StatusCode::INTERNAL_SERVER_ERROR });
    let first_broken = format!("{},{}", foreign(broken).await, server.url());
    assert_eq!(traitwire(&first_broken, &put).await.0, exit::MAYBE);
}

#[tokio::test]
async fn a_command_with_a_key_outlasts_a_balancer_that_keeps_picking_a_dead_node() {
    let (server, _folder) = server().await;
    let node = server.url().trim_start_matches("http://").to_owned();
    let balancer = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", balancer.local_addr().unwrap());
    tokio::spawn(async move {
        for _ in 0..10 {
            drop(balancer.accept().await);
        }
        while let Ok((mut caller, _)) = balancer.accept().await {
            let mut node = TcpStream::connect(&node).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut caller, &mut node).await });
        }
    });
    let grant = ["call", "lease.grant", r#"{"ttl_ms":60000}"#, "--idempotency-key", "once", "--timeout", "10m"];
    let (code, _, error) = traitwire(&url, &grant).await;
    assert_eq!(code, exit::SUCCESS, "{error}");
}

#[tokio::test]
async fn the_items_of_a_stream_are_printed_line_by_line() {
    let mut server = Process::start(new_command(example("progress")).arg("127.0.0.1:0")).unwrap();
    let url = format!("{}/api", soon(server.out.next()).await.unwrap());
    assert_eq!(traitwire(&url, &["call", "jobs.start", r#"{"steps":3}"#]).await.1, "0\n");
    for check in [&["call"][..], &["call", "--no-check"]] {
        let follow = [check, &["--timeout", "5", "jobs.follow", r#"{"job":0,"after":1}"#]].concat();
        let (code, out, error) = traitwire(&url, &follow).await;
        assert_eq!(
            (code, out.as_str()),
            (exit::SUCCESS, "{\"step\":2,\"steps\":3}\n{\"step\":3,\"steps\":3}\n"),
            "{error}"
        );
    }
    let (code, out, error) = traitwire(&url, &["call", "jobs.follow", r#"{"job":7}"#]).await;
    assert!(code == exit::FAILED && out.is_empty() && error.contains("not_found"), "{error}");
}

#[tokio::test]
async fn events_and_live_queries_continue_at_another_node() {
    let mut machines = Machines::with_program(3, Program::Example("jobs")).await;
    machines.start_all(&[]).await;
    let first = machines.leader().await % 3 + 1;
    let other = machines.url(first % 3 + 1);
    let add = async |task| assert_eq!(traitwire(&other, &["call", "jobs.add", task]).await.0, exit::SUCCESS);
    let follow = |method| Process::start(&mut command(&format!("{},{other}", machines.url(first)), &["call", method]));
    let [mut events, mut open] = ["jobs.events", "jobs.open.live"].map(|method| follow(method).unwrap());
    assert!(soon(events.out.next()).await.unwrap().contains(r#""events":[]"#));
    assert_eq!(soon(open.out.next()).await.unwrap(), "0");

    // The event comes while its subscriber has no connection.
    events.signal("STOP").await;
    machines.kill(first).await;
    add(r#"{"task":"sweep"}"#).await;
    events.signal("CONT").await;
    assert!(soon(events.out.next()).await.unwrap().contains(r#"[{"added":1}]"#));
    while soon(open.out.next()).await.unwrap() != "1" {}
}

#[tokio::test]
async fn events_continue_after_their_only_node_has_restarted() {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start_all(&[]).await;
    let url = machines.url(machines.leader().await);
    let mut events = Process::start(&mut command(&url, &["call", "jobs.events", "--timeout", "10m"])).unwrap();
    assert!(soon(events.out.next()).await.unwrap().contains(r#""events":[]"#));

    machines.kill(1).await;
    assert!(soon(events.log.next()).await.unwrap().contains("the stream has broken"));
    // The command tries a few times meanwhile. On a machine that is too slow for that, the test proves less.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    machines.start(1, &[]).await;
    machines.leader().await;
    assert_eq!(traitwire(&url, &["call", "jobs.add", r#"{"task":"sweep"}"#]).await.0, exit::SUCCESS);
    assert!(soon(events.out.next()).await.unwrap().contains(r#"[{"added":1}]"#));
}

/// `schema show` prints all fields of a method with their types, and an example that the server accepts.
#[tokio::test]
async fn methods_and_types_are_shown() {
    let (server, _folder) = server().await;
    for method in SERVICES.iter().flat_map(|service| service.methods) {
        let (code, text, error) = traitwire("", &["schema", "show", method.name]).await;
        assert_eq!((code, error.as_str()), (exit::SUCCESS, ""));
        assert!(text.contains(method.docs.lines().next().unwrap()), "{text}");
        let (_, curl) = text.rsplit_once("curl ").unwrap();
        let (_, body) = curl.trim_end().rsplit_once(" -d '").unwrap();
        let example = body.trim_end_matches('\'');
        // The example fits, but the call may still fail, as a message of an unknown peer does.
        let call = ["call", method.name, example];
        if method.is_stream() {
            let mut follower = Process::start(&mut command(server.url(), &call)).unwrap();
            assert!(soon(follower.out.next()).await.is_some(), "{} ends without an item", method.name);
            continue;
        }
        let (code, _, error) = traitwire(server.url(), &call).await;
        assert!(code != exit::USAGE && !error.contains("not fit"), "{}: {error}", method.name);
    }
    let (_, text, _) = traitwire("", &["schema", "show", "raft.append_entries"]).await;
    for said in [
        "sender: Sender",
        "      cluster: string",
        "entries: list of Entry",
        "The entries after `prev_index`, in order.",
        "{ command: Command }",
        "idempotent | compat full",
    ] {
        assert!(text.contains(said), "{said} is not in {text}");
    }
    let (_, text, _) = traitwire("", &["schema", "show", "rsm.submit"]).await;
    assert!(text.contains(r#"{"error":{"wrong_leader":"#), "{text}");

    let (code, text, _) = traitwire("", &["schema", "show", "KVError"]).await;
    assert_eq!(code, exit::SUCCESS);
    assert!(text.starts_with("KVError\n") && text.contains("\"NoKey\""), "{text}");
    assert!(text.contains("Used by:\n  get (reply)\n  put (reply)\n"), "{text}");
    for (name, near) in
        [("ptu", "did you mean `put`?"), ("KvPutArg", "did you mean `KvPutArgs`?"), ("x.y.z", "traitwire schema list")]
    {
        let (code, _, error) = traitwire("", &["schema", "show", name]).await;
        assert!(code == exit::USAGE && error.contains(near), "{code} {error}");
    }
}

/// `schema show` describes a service by the name of its trait, in any case, or by its prefix.
#[tokio::test]
async fn services_are_shown() {
    for service in SERVICES {
        let (code, text, error) = traitwire("", &["schema", "show", service.name]).await;
        assert_eq!((code, error.as_str()), (exit::SUCCESS, ""));
        assert!(text.starts_with(&format!("{} ({}:", service.name, service.file)), "{text}");
        assert!(text.contains(service.docs), "{text}");
        for method in service.methods {
            assert!(text.contains(&format!("\n  {} ", method.name)), "{} is not in {text}", method.name);
        }
        assert!(text.contains(&format!("traitwire schema show {}\n", service.methods[0].name)), "{text}");
    }
    for (name, service) in [("kv", "Kv ("), ("RSM", "Rsm ("), ("raft.", "Raft ("), ("member", "Members (")] {
        let (code, text, _) = traitwire("", &["schema", "show", name]).await;
        assert!(code == exit::SUCCESS && text.starts_with(service), "{name}: {code} {text}");
    }
    for (name, hint) in [
        ("Rafft", "did you mean `Raft`?"),
        ("PUT", "did you mean `put`?"),
        ("pre_vote", "did you mean `raft.pre_vote`?"),
        // Services without a prefix do not have the empty one.
        (".", "traitwire schema list"),
    ] {
        let (code, _, error) = traitwire("", &["schema", "show", name]).await;
        assert!(code == exit::USAGE && error.contains(hint), "{name}: {code} {error}");
    }
}

#[tokio::test]
async fn lists_of_methods_have_whole_sentences() {
    for arguments in [&["schema", "list"][..], &["schema", "show", "Backup"]] {
        let (_, text, _) = traitwire("", arguments).await;
        let line = text.lines().find(|line| line.starts_with("  backup.download ")).unwrap();
        assert!(line.ends_with(" in one reply, and so works through a load balancer."), "{line}");
    }
}
