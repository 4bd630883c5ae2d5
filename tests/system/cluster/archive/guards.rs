//! What stops or prevents damage: a paused command, a viewer, and commands that get past a frozen node.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use traitwire::http::{HeaderValue, header};
use traitwire::{Code, Executed, RpcClient};
use traitwire_raft::services::member::MEMBERS_SERVICE;

use super::{Site, stop};
use crate::common::credentials::Credentials;
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::wait::{until, within};

/// A call to a frozen node fails after 30 s. A command that waits for that succeeds too, but later than this.
const BEFORE_TIMEOUT: Duration = Duration::from_secs(25);

impl Site {
    async fn wait_for_timers(&self, count: &str) {
        until(PATIENCE, count, async || self.run("state tables").await.out.contains(count).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_command_is_refused_with_the_reason_until_it_is_resumed() {
    let mut site = Site::start(3, &[]).await;
    let keyed = r#"call jobs.add {"task":"before"} --idempotency-key first"#;
    site.out(keyed).await;
    site.assert_fails("method pause jobs.ad", exit::USAGE, &["jobs.add, "]).await;
    site.assert_fails("method pause jobs.open", exit::USAGE, &["none of the commands"]).await;
    site.assert_fails("method pause jobs.add --reason two\nlines", exit::USAGE, &["one line"]).await;
    site.out("method pause jobs.add --reason a-bad-deploy").await;
    for id in 1..=3 {
        site.machines.crash_and_restart(id).await;
    }

    let refusal = site.jobs().add("refused".to_owned()).await.unwrap_err();
    assert_eq!((refusal.code(), refusal.executed()), (Code::FailedPrecondition, Executed::No), "{refusal}");
    assert!(refusal.message().contains("a-bad-deploy"), "{refusal}");
    assert_eq!(site.out(keyed).await, "1\n", "a retry of an earlier call still gets its reply");
    site.jobs().take(600).await.unwrap().unwrap();
    let is_shown = async || site.run("status").await.out.contains("`jobs.add` is paused (a-bad-deploy)");
    until(PATIENCE, "a status with the pause", async || is_shown().await.then_some(())).await;
    site.out("method resume jobs.add").await;
    assert_eq!(site.jobs().add("after".to_owned()).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_timers_wait_through_a_restart_and_run_in_their_order() {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    let jobs = site.jobs();
    let none = site.run("log --method jobs.give_back").await;
    assert!(!none.error.contains("has no method"), "{none:?}");
    site.out("method pause jobs.give_back --reason late").await;
    for _ in 0..3 {
        jobs.add("task".to_owned()).await.unwrap();
        jobs.take(0).await.unwrap().unwrap();
    }
    site.wait_for_timers("3 pending (3 due and paused)").await;
    site.machines.crash_and_restart(1).await;
    assert!(jobs.take(0).await.unwrap().is_none(), "no timer has freed a job");
    site.out("backup --out file").await;
    let saved = site.lines("state timers --backup file").await;
    assert_eq!(saved.iter().map(|timer| &timer["paused"]).collect::<Vec<_>>(), [true; 3]);

    site.out("method pause --all").await;
    site.assert_fails(r#"call jobs.add {"task":"refused"}"#, exit::FAILED, &["`jobs.add` is paused"]).await;
    site.out("method resume --all").await;
    site.wait_for_timers("timers: none").await;
    stop(archiver).await;
    let timers = site.lines("log archive --method jobs.give_back").await;
    assert_eq!(timers.iter().map(|timer| &timer["arguments"]["number"]).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(site.lines("log archive --method rsm.pause").await.len(), 3);
    assert_eq!(site.out("log archive --rerun").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_restored_paused_runs_nothing_until_it_is_resumed() {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.jobs().add("task".to_owned()).await.unwrap();
    site.jobs().take(0).await.unwrap().unwrap();
    site.wait_for_timers("timers: none").await;
    stop(archiver).await;
    let taken = &site.lines("log archive --method jobs.take").await[0]["revision"];

    site.out(&format!("restore archive --until {taken} --paused --data restored")).await;
    site.replace_data("restored").await;
    site.wait_for_timers("1 pending (1 due and paused)").await;
    assert_eq!(site.jobs().take(600).await.unwrap_err().code(), Code::FailedPrecondition);
    site.out("method resume --all").await;
    site.wait_for_timers("timers: none").await;
    assert_eq!(site.jobs().take(600).await.unwrap().unwrap().attempt, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_names_who_has_paused_and_the_status_does_not() {
    let credentials = Credentials::create(1).await;
    let token = credentials.token(&["add", "on-call-ada", "--admin"]).await;
    std::fs::write(credentials.file("ada.token"), &token).unwrap();
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await.with_certificates();
    machines.start_together(&[1], |id| credentials.arguments(id)).await;
    let mut site = Site::beside(machines);
    let file = |name: &str| credentials.file(name).display().to_string();
    site.variables.extend([("JOBS_CA", file("ca.pem")), ("JOBS_TOKEN_FILE", file("ada.token"))]);

    site.out("method pause jobs.add").await;
    assert_eq!(site.lines("log --method rsm.pause").await[0]["caller"], "on-call-ada");
    let calls = site.run("log").await;
    assert!(calls.out.is_empty() && calls.error.contains("on-call-ada"), "{calls:?}");
    assert!(!site.run("status --json").await.out.contains("on-call-ada"));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_get_past_a_frozen_node_that_is_listed_first() {
    let mut site = Site::start(3, &[]).await;
    site.jobs().add("first".to_owned()).await.unwrap();
    let frozen = if site.machines.leader().await == 1 { 2 } else { 1 };
    let mut urls = site.machines.urls();
    urls.swap(0, usize::try_from(frozen - 1).unwrap());
    site.variables = vec![("JOBS_ENDPOINTS", urls.join(","))];
    let other = (1..=3).rfind(|id| *id != frozen).unwrap();
    site.machines.process(frozen).signal("STOP").await;
    for line in [
        "state get added",
        "state export",
        "log",
        "backup --out file",
        "member list",
        "method pause jobs.take",
        r#"call jobs.add {"task":"second"}"#,
        &format!("member transfer {other}"),
    ] {
        within(BEFORE_TIMEOUT, line, site.out(line)).await;
    }
    within(BEFORE_TIMEOUT, "the archiver", site.follow()).await;
    within(BEFORE_TIMEOUT, "member remove", site.out(&format!("member remove {frozen}"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_sees_everything_and_changes_nothing_by_any_protocol() {
    let credentials = Credentials::create(1).await;
    credentials.cert(&["client", "eve", "--viewer"]).await;
    let token = credentials.token(&["add", "auditor", "--viewer"]).await;
    std::fs::write(credentials.file("auditor.token"), &token).unwrap();
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await.with_certificates();
    machines.start_together(&[1], |id| [credentials.arguments(id), vec!["--mcp".into()]].concat()).await;
    let mut site = Site::beside(machines);
    let url = site.machines.url(1);
    let file = |name: &str| credentials.file(name).display().to_string();
    let shared = [("JOBS_ENDPOINTS", url.clone()), ("JOBS_CA", file("ca.pem"))];

    for (name, variables) in [
        (Some("eve"), vec![("JOBS_CERT", file("eve.pem")), ("JOBS_KEY", file("eve.key"))]),
        (None, vec![("JOBS_TOKEN_FILE", file("auditor.token"))]),
    ] {
        site.variables = [&shared[..], &variables].concat();
        until(PATIENCE, "a leader", async || (site.run("status").await.code == exit::SUCCESS).then_some(())).await;
        for line in
            ["state tables", "state export", "log", "backup --out file --force", "member list", "call jobs.open"]
        {
            site.out(line).await;
        }
        site.start_archiver().logged(&["following cluster"]).await;
        for line in
            [r#"call jobs.add {"task":"x"}"#, "method pause jobs.add", "member remove 1", "call rsm.retry_timers"]
        {
            let ran = site.run(line).await;
            assert!(ran.code != exit::SUCCESS && ran.error.contains("a viewer may only look"), "{line}: {ran:?}");
        }

        let http = credentials.tls(name).http_client();
        let post = |path: &str| {
            let request = http.post(format!("{url}{path}"));
            if name.is_some() { request } else { request.bearer_auth(&token) }
        };
        let add = json!({ "task": "x" });
        let json_rpc =
            |method: &str, params: &Value| json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        for (path, body) in [
            ("/jobs.add", add.clone()),
            ("/rsm.submit", json!({ "command": { "jobs.add": add } })),
            ("/", json_rpc("jobs.add", &add)),
            ("/", json!([json_rpc("jobs.open", &json!({})), json_rpc("jobs.add", &add)])),
            ("/mcp", json_rpc("tools/call", &json!({ "name": "jobs_add", "arguments": add }))),
        ] {
            let request = post(path).header("accept", "application/json, text/event-stream").json(&body);
            let reply = request.send().await.unwrap().text().await.unwrap();
            assert!(reply.contains("a viewer may only look"), "{path} {body}: {reply}");
        }
        let grpc = RpcClient::with_transport(Arc::new(credentials.tls(name).grpc_transport(&url, &[&MEMBERS_SERVICE])));
        let bearer = HeaderValue::try_from(format!("Bearer {token}")).unwrap();
        let grpc = if name.is_some() { grpc } else { grpc.header(header::AUTHORIZATION, bearer) };
        let refusal = grpc.build().try_call::<_, Value>("member.remove", &json!({ "id": 1 })).await.unwrap_err();
        assert!(refusal.message().contains("a viewer may only look"), "{refusal}");
        assert_eq!(site.out("call jobs.open").await, "0\n");
    }
}
