//! The page at `/` of a node, as `docs/operating/console.md` and `monitor.md` describe it.

use std::sync::Arc;

use serde_json::{Value, json};
use traitwire::RpcClient;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::LeasedLock;

use super::{Browser, open_form, with_browser};
use crate::cluster::secure::Secured;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::wait::until;

/// An expression for whether the console of the store shows all figures of its node.
pub(super) const HAS_FIGURES: &str = "document.querySelectorAll('#tiles polyline:not([points=\"\"])').length === 8 \
    && document.querySelector('#space').textContent";

/// An expression for whether an element shows a text.
pub(super) fn shows(selector: &str, text: &str) -> String {
    format!("document.querySelector({}).textContent.includes({})", json!(selector), json!(text))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_shows_the_cluster_and_its_keys() {
    with_browser(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_pages_of_another_service_follow_its_events() {
    with_browser(queue).await;
}

async fn queue(browser: Arc<Browser>) {
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.start_all(&[]).await;
    let url = machines.url(machines.leader().await);
    browser.open(&format!("{url}/queue")).await;
    browser.until(&shows("#open", "0")).await;
    browser.fill("input", "print").await;
    browser.click("button").await;
    browser.until(&format!("{} && {}", shows("#open", "1"), shows("#events", "Job 1: added"))).await;

    browser.open(&format!("{url}/#page=events")).await;
    browser.until(&format!("{} && {}", shows("#title", "jobs"), shows("#events", r#"{"added":1}"#))).await;
    let client = RpcClient::new(url, 0);
    let _: Value = client.try_call("jobs.take", &json!({ "seconds": 600 })).await.unwrap();
    browser.until(&shows("#events", r#"{"taken":1}"#)).await;
    // `--until` reads this form, which is the same in each zone and language.
    browser.until(r"/^\d{4}-\d\d-\d\d [\d:.]+Z$/.test(document.querySelector('#events time').textContent)").await;
    browser.click("#cluster-tab").await;
    let age = "showBackups({ backup_age_s: 7200, archives: [] }); return $('#backups').textContent";
    assert_eq!(browser.run(age).await, "The last backup was taken 2 hours ago.");
    browser.until(&format!("{} && {}", shows("#tiles", "Pending timers1"), shows("#methods", "jobs.take"))).await;

    // The job does not exist. A call without an error counts as none.
    let finish = json!({ "number": 7, "attempt": 1, "result": "" });
    client.try_call::<_, Value>("jobs.finish", &finish).await.unwrap_err();
    let errors = "[...$('#methods tbody').rows].map(({ cells }) => `${cells[0].textContent} ${cells[3].textContent}`)";
    browser.until(&format!("['jobs.finish 1', 'jobs.take 0'].every((line) => {errors}.includes(line))")).await;

    let pause = json!({ "method": "jobs.add", "reason": "<b>a bad deploy</b>" });
    until(PATIENCE, "the pause", async || client.try_call::<_, Value>("rsm.pause", &pause).await.ok()).await;
    browser.until(&shows("#health", "Paused by an operator: “jobs.add” is paused (<b>a bad deploy</b>)")).await;
    browser.until(&format!("$('#health.warn') && !{}", shows("#health", "problem"))).await;
    // A pause hides no fault.
    let with_fault = "const said = seen.get(1);
        said.problem = `the disk fails; ${said.problem}; the mail is late`;
        return health(cluster).join(' ')";
    let text = browser.run(with_fault).await;
    let expected = "bad This node has a problem: the disk fails; the mail is late. Paused by an operator: `jobs.add`";
    assert!(text.as_str().unwrap().starts_with(expected), "{text}");
    assert_eq!(browser.console().await, Vec::<String>::new());
}

async fn cluster(browser: Arc<Browser>) {
    let mut machines = Machines::bootstrapped(3).await;
    let leader = machines.leader().await;
    browser.open(&machines.url(leader)).await;
    browser.until(&shows("#health", "All 3 nodes serve")).await;
    browser.until(HAS_FIGURES).await;

    browser.click("#keys-tab").await;
    browser.click("#new").await;
    browser.fill("#key", "colour").await;
    browser.fill("#value", "<b>blue</b>").await;
    browser.click("#save").await;
    browser.until(&shows("#keys tbody", "<b>blue</b>")).await;
    browser.click("#keys td a").await;
    // Somebody else changes the key in the meantime.
    machines.client(machines.ids()).try_put("colour", "green", 1, PATIENCE).await.unwrap();
    browser.fill("#value", "red").await;
    browser.click("#save").await;
    browser.until(&shows("#editor-state", "Somebody else has changed")).await;
    browser.click("#close").await;
    browser.until(&shows("#keys tbody", "green")).await;
    browser.click("#keys td a").await;
    browser.click("#remove").await;
    browser.click("#confirm .danger").await;
    browser.until(&shows("#keys-state", "No keys")).await;
    browser.until(&shows("#space", "and a quota of")).await;
    editor(&browser, &machines.client(machines.ids())).await;
    links(&browser, &machines.client(machines.ids()), &machines.url(leader)).await;
    data_of_the_store(&browser, &machines.url(leader)).await;

    let follower = machines.ids().into_iter().find(|id| *id != leader).unwrap();
    machines.kill(follower).await;
    browser.until(&shows("#health", "1 of 3 nodes cannot be reached")).await;
    browser.until(&shows("#changes", &format!("Node {follower} cannot be reached"))).await;
    assert_eq!(browser.console().await, Vec::<String>::new());

    machines.kill(leader).await;
    browser.until(&shows("#health", "the state of the cluster is unknown")).await;
    browser.until("document.title.startsWith('!') && !document.querySelector('#members .role')").await;

    let mut full = Machines::new(1).await;
    full.start(1, &["--quota-bytes", "1"]).await;
    browser.open(&full.url(1)).await;
    browser.until(&shows("#health", "This node has a problem: the state has reached its quota")).await;
}

/// A link opens its key, and formatting changes neither the numbers of JSON nor the order of its fields.
async fn links(browser: &Browser, kv: &ClusterKvClient, url: &str) {
    let key = "app/a+b &#ü";
    let link = "#key=app/a%2Bb%20%26%23%C3%BC";
    kv.try_put(key, r#"{"id":18446744073709551615,"1":["a, b",{}]}"#, 0, PATIENCE).await.unwrap();
    browser.open("about:blank").await;
    browser.open(&format!("{url}/{link}")).await;
    let formatted = "{\n  \"id\": 18446744073709551615,\n  \"1\": [\n    \"a, b\",\n    {}\n  ]\n}";
    browser.until(&format!("document.querySelector('#value').value === {}", json!(formatted))).await;
    browser.fill("#value", "{").await;
    browser.click("#save").await;
    browser.until(&shows("#editor-state", "JSON")).await;
    browser.fill("#value", &formatted.replace("{}", "1.0")).await;
    browser.click("#save").await;
    browser
        .until(&format!("location.hash === '#prefix=app/' && document.querySelector('#keys a')?.hash === '{link}'"))
        .await;
    assert_eq!(kv.try_get(key, PATIENCE).await.unwrap().0, r#"{"id":18446744073709551615,"1":["a, b",1.0]}"#);
    browser.open(&format!("{url}/#key=app/a")).await;
    browser.until(&shows("#link-state", "The key app/a does not exist")).await;
}

/// The filter finds keys by the JSON in their values, and both pages of the store fit a phone.
async fn data_of_the_store(browser: &Browser, url: &str) {
    browser.resize(390, 844).await;
    browser.open(&format!("{url}/#prefix=app/")).await;
    browser.until("document.querySelector('#keys a')?.checkVisibility()").await;
    browser.assert_fits_width("the keys").await;
    browser.open(&format!("{url}/#table=Kv.keys&prefix=app/&where=value.id+%3D+18446744073709551615")).await;
    browser.until(&format!("{} && {}", shows("#scan-state", "1 found in 1 row."), shows("#rows", "app/a+b"))).await;
    browser.assert_fits_width("the data").await;
}

/// The editor changes only what it shows.
async fn editor(browser: &Browser, kv: &ClusterKvClient) {
    let guard = LeasedLock::new(kv.clone(), "job", PATIENCE).acquire().await.unwrap();
    let leased = kv.with_lease(guard.lease().id());
    for (key, value) in [("db/a", "1"), ("db/a\r", "stray"), ("db/b", "x\r\ny"), ("db/c", "x\ry\n"), ("db/d/e", "")] {
        leased.try_put(key, value, 0, PATIENCE).await.unwrap();
    }
    browser.until(&shows("#locks", &format!("fencing token {}", guard.token()))).await;
    browser.until(&shows("#leases", "6 keys")).await;
    browser.click("#keys a.folder").await;
    let names = "[...document.querySelectorAll('#keys td a')].map((it) => it.textContent).join(' ')";
    browser.until(&format!("{names} === {}", json!(r#"a "a\r" b c d/"#))).await;
    let closed = "!document.querySelector('dialog[open]')";
    for (row, text, key, expected) in [(3, "x\nz", "db/b", "x\r\nz"), (4, r#""x\rz""#, "db/c", "x\rz")] {
        browser.click(&format!("#keys tr:nth-child({row}) td a")).await;
        browser.fill("#value", text).await;
        browser.click("#save").await;
        browser.until(&format!("{closed} && {}", shows(&format!("#keys tr:nth-child({row}) td + td"), "z"))).await;
        let entry = kv.entry(key).await.unwrap().unwrap();
        assert_eq!((entry.value.as_deref(), entry.lease), (Some(expected), Some(guard.lease().id())));
    }
    browser.click("#keys tr:nth-child(2) td a").await;
    browser.click("#remove").await;
    browser.until(&shows("#doomed", r#""db/a\r""#)).await;
    browser.click("#confirm .danger").await;
    browser.until(&format!("{closed} && {names} === 'a b c d/'")).await;
    guard.release().await;
    browser.until(&shows("#keys-state", "No keys")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_asks_for_a_token() {
    with_browser(tokens).await;
}

async fn tokens(browser: Arc<Browser>) {
    let secured = Secured::start().await;
    let token = secured.add_token("ada", &["--read", "config/"]).await;
    browser.open(&secured.machines.url(1)).await;
    browser.sign_in("tw_guessed").await;
    browser.until(&shows("#sign-in-state", "does not accept this token")).await;
    browser.sign_in(&token).await;
    browser.until("document.querySelector('#tiles li')").await;
    let height = "return document.querySelector('#tiles').parentNode.offsetHeight";
    let without_figures = browser.run(height).await;
    browser.until(&shows("#health", "All 3 nodes serve")).await;
    browser.until(HAS_FIGURES).await;
    assert_eq!(browser.run(height).await, without_figures, "figures that arrive late move the buttons below them");
    // The console has the mode and the policy that it would have without the sign-in.
    assert_eq!(browser.run("return document.compatMode").await, "CSS1Compat");
    let policy = browser.run("return document.head.querySelector('meta[http-equiv]').content").await;
    assert!(policy.as_str().unwrap().starts_with("default-src 'none'; script-src 'sha256-"), "{policy}");
    browser.until("document.querySelector('#backup').hidden && document.querySelector('#data-tab').hidden").await;
    browser.click("#keys-tab").await;
    browser.until(&shows("#keys-state", "`ada` may not read")).await;
    browser.fill("#prefix", "config/").await;
    browser.click("#search button").await;
    browser.until(&shows("#keys-state", "No keys")).await;

    let log_in = async |name: &str, permissions: &[&str]| {
        let token = secured.add_token(name, permissions).await;
        browser.click("#token").await;
        browser.fill("#token-input", &token).await;
        browser.click("#token-dialog button.primary").await;
        browser.until("!document.querySelector('#token-dialog').open").await;
    };
    log_in("deploy", &["--write", "config/"]).await;
    browser.click("#new").await;
    browser.fill("#key", "config/colour").await;
    browser.click("#save").await;
    browser.until(&shows("#keys tbody", "colour")).await;

    // A viewer is offered nothing that changes a key.
    log_in("auditor", &["--viewer"]).await;
    browser.until("document.querySelector('#new').hidden && !document.querySelector('#data-tab').hidden").await;
    browser.click("#keys td a").await;
    let buttons = "return [...document.querySelectorAll('#editor button:not([hidden])')].map(({ id }) => id)";
    assert_eq!(browser.run(buttons).await, json!(["close"]));
    browser.until("document.querySelector('#value').readOnly").await;
    browser.click("#close").await;

    // The page of the API has the same token, and its examples work as they are printed.
    let token = secured.add_token("grace", &["--admin"]).await;
    browser.click("nav a[href='_schema/docs']").await;
    browser.until("document.querySelector('#token')?.value.startsWith('tw_')").await;
    browser.fill("#token", &token).await;
    let keys = ["put", "get", "range", "delete", "txn", "watch"];
    let leases = ["lease.grant", "lease.renew", "lease.list", "lease.revoke"];
    for method in [&keys[..], &leases, &["member.list", "backup.begin", "backup.read", "backup.end"]].concat() {
        let article = format!("[id='method-{method}']");
        open_form(&browser, method).await;
        browser.click(&format!("{article} button[type=submit]")).await;
        browser.until(&format!("document.querySelector({})", json!(format!("{article} .state .good")))).await;
    }
    browser.click(".intro a[href='../']").await;
    browser.until(&format!("document.querySelector('#health') && {}", shows("#health", "All 3 nodes serve"))).await;
    browser.click("nav a[href='metrics']").await;
    browser.until("document.querySelector('pre')?.textContent.includes('traitwire_server')").await;
}
