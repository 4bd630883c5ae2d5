//! The filter of the console: its scan, the files that it saves, and the callers who may use it.

use std::sync::Arc;

use serde_json::{Value, json};

use super::console::shows;
use super::data::begins_with;
use super::{Browser, ENTER, with_browser};
use crate::common::credentials::Credentials;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::wait::until;
use crate::program::state::Example;

/// Lets only `window.steps` more steps of a scan reach the node, so that a test can act between two of them.
///
/// It also makes row 12,000 unreadable, which on a node takes a binary with other types.
const COUNT_STEPS: &str = "const send = window.fetch;
    window.steps = 0;
    window.fetch = async (method, options) => {
        if (!options?.body?.includes('\"where\"')) return send(method, options);
        while (window.steps === 0) await new Promise((resume) => setTimeout(resume, 10));
        window.steps--;
        const page = await (await send(method, options)).json();
        page.rows = page.rows.map((row) => row.key === 12000 ? { ...row, value: null, error: 'unreadable' } : row);
        return Response.json(page);
    }";

/// Adds a condition with the form.
async fn filter(browser: &Browser, field: &str, operator: &str, value: &str) {
    browser.fill("#filter-field", field).await;
    browser.run(&format!("document.querySelector('#filter-operator').value = '{operator}'")).await;
    browser.fill("#filter-value", &format!("{value}{ENTER}")).await;
}

/// Clicks a button, and returns the text of the file that it saves.
async fn save(browser: &Browser, button: &str, name: &str) -> String {
    browser.click(button).await;
    let file = browser.downloads().join(name);
    // The browser may create an empty file first.
    until(PATIENCE, name, async || std::fs::read_to_string(&file).ok().filter(|text| !text.is_empty())).await
}

fn parse_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn a_scan_shows_its_progress_stops_and_keeps_a_bounded_number_of_rows() {
    with_browser(scan).await;
}

async fn scan(browser: Arc<Browser>) {
    let model = Example::start("model", 1).await;
    model.call("model.work", json!({ "id": 1, "work": { "rows": 12_001 } })).await;
    browser.open(&format!("{}/#page=data", model.machines.url(1))).await;
    browser.until(&begins_with("#rows", 0)).await;
    browser.run(COUNT_STEPS).await;

    filter(&browser, "writer", "=", "1").await;
    browser.run("window.steps = 2").await;
    browser.until(&shows("#scan-state", "2,000 found in 2,000 of 12,001 rows…")).await;
    browser.click("#scan-action").await;
    browser.until(&shows("#scan-state", "Stopped: 2,000 found")).await;
    // Only the step that was on its way arrives, and the page discards it.
    browser.run("window.steps = 100").await;
    browser.until("window.steps === 99").await;
    let rows = parse_lines(&save(&browser, "#save-jsonl", "model.rows-part-1-2000.jsonl").await);
    assert_eq!(rows.len(), 2_000);
    browser.click("#rows-next").await;
    browser.until(&begins_with("#rows", 50)).await;
    assert_eq!(browser.run("return window.steps").await, 99);

    browser.click("#scan-action").await;
    browser.until(&shows("#scan-state", "10,000 found in 10,000 of 12,001 rows. The page keeps no more")).await;
    let rows = parse_lines(&save(&browser, "#save-jsonl", "model.rows-part-1-10000.jsonl").await);
    assert!(rows.iter().map(|row| row["key"].as_u64().unwrap()).eq(0..10_000), "each row is found once");

    browser.click("#scan-action").await;
    browser.until(&shows("#scan-state", "2,000 more found in 12,001 rows. 1 row cannot be read")).await;
    browser.until(&begins_with("#rows", 10_000)).await;
    let rows = parse_lines(&save(&browser, "#save-jsonl", "model.rows-part-10001-12001.jsonl").await);
    assert!(rows[2_000]["error"].is_string() && rows[2_000].get("value").is_none(), "{}", rows[2_000]);
    assert_eq!(browser.console().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn saved_rows_are_whole_and_stay_text() {
    with_browser(saved_files).await;
}

async fn saved_files(browser: Arc<Browser>) {
    let long = "long ".repeat(2_000);
    let long_cell = format!("\"{long}\"");
    let tasks_and_cells = [
        ("=1+1", r#""'=1+1""#),
        ("+1", r#""'+1""#),
        ("-1", r#""'-1""#),
        ("@SUM(A1)", r#""'@SUM(A1)""#),
        ("  =1+1", r#""'  =1+1""#),
        ("\t=1+1", "\"\t'=1+1\""),
        ("a;=1+1\n=2+2", "\"a;'=1+1\n'=2+2\""),
        ("a\",=1+1,\"ü", r#""a"",=1+1,""ü""#),
        ("007", r#""'007""#),
        ("1-2", r#""'1-2""#),
        ("12:30", r#""'12:30""#),
        ("1,50", r#""'1,50""#),
        ("2 apples", r#""2 apples""#),
        ("<img src=x onerror=alert(1)>", r#""<img src=x onerror=alert(1)>""#),
        (&long, &long_cell),
    ];
    let jobs = Example::start("jobs", 1).await;
    let mut csv = "\u{feff}\"$key\",\"number\",\"task\",\"attempt\",\"worker\"\r\n".to_owned();
    let mut lines = Vec::new();
    for (task, cell) in tasks_and_cells {
        let number = jobs.call("jobs.add", json!({ "task": task })).await;
        csv += &format!("{number},{number},{cell},0,\r\n");
        let value = json!({ "number": number, "task": task, "attempt": 0, "worker": null });
        lines.push(json!({ "table": "jobs.open", "key": number, "value": value }));
    }
    browser.open(&format!("{}/#table=jobs.open&where=attempt+%3D+0", jobs.machines.url(1))).await;
    browser.until(&shows("#scan-state", "15 found in 15 rows.")).await;
    assert_eq!(save(&browser, "#save-csv", "jobs.open.csv").await, csv);
    assert_eq!(parse_lines(&save(&browser, "#save-jsonl", "jobs.open.jsonl").await), lines);

    filter(&browser, "task", "contains", "<img src=x").await;
    browser.until(&format!("{} && {}", shows("#scan-state", "1 found in 15"), begins_with("#rows", 14))).await;
    browser.until(&format!("{} && !document.querySelector('img')", shows("#conditions", "<img src=x"))).await;
    assert_eq!(browser.console().await, Vec::<String>::new());

    // A number keeps its digits in both kinds of file.
    let model = Example::start("model", 1).await;
    model.call("model.work", json!({ "id": u64::MAX, "work": { "rows": 1 } })).await;
    browser.open(&format!("{}/#where=writer+%3D+{}", model.machines.url(1), u64::MAX)).await;
    browser.until(&shows("#rows", "18446744073709551615")).await;
    assert!(save(&browser, "#save-csv", "model.rows.csv").await.ends_with("0,\"'18446744073709551615\",\"\"\r\n"));
    assert_eq!(parse_lines(&save(&browser, "#save-jsonl", "model.rows.jsonl").await)[0]["value"]["writer"], u64::MAX);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn a_viewer_finds_the_jobs_with_more_than_two_attempts() {
    with_browser(viewer).await;
}

async fn viewer(browser: Arc<Browser>) {
    let credentials = Credentials::create(1).await;
    let worker = credentials.token(&["add", "worker", "--command"]).await;
    let viewer = credentials.token(&["add", "auditor", "--viewer"]).await;
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await.with_certificates();
    machines.start_together(&[1], |id| credentials.arguments(id)).await;
    let client = credentials.connect_with_token(&worker)(&machines.url(1));
    let call = async |method: &str, arguments: Value| client.try_call::<_, Value>(method, &arguments).await;
    until(PATIENCE, "a leader", async || call("jobs.open", json!({})).await.ok()).await;
    // Each job is given back at once after all but its last attempt.
    for attempts in [3, 1, 2, 4] {
        call("jobs.add", json!({ "task": "print" })).await.unwrap();
        for attempt in 1..=attempts {
            let seconds = if attempt == attempts { 3600 } else { 0 };
            let take = async || call("jobs.take", json!({ "seconds": seconds })).await.unwrap().get("number").cloned();
            until(PATIENCE, "a free job", take).await;
        }
    }
    let log_in = async |token: &str| {
        browser.until("document.querySelector('#token-dialog').open").await;
        browser.fill("#token-input", &format!("{token}{ENTER}")).await;
    };
    let offered = "[...document.querySelectorAll('#tabs a, #backup')].filter((offer) => !offer.hidden)\
        .map((offer) => offer.textContent).join()";

    // A worker may follow the events, but read nothing else.
    browser.open(&format!("{}/#page=events", machines.url(1))).await;
    browser.sign_in(&worker).await;
    browser.until(&format!("{offered} === 'Cluster,Events'")).await;
    let arrives = async || {
        call("jobs.add", json!({ "task": "print" })).await.unwrap();
        let has_arrived = browser.run(&format!("return {}", shows("#events", "added"))).await;
        if has_arrived == true { Some(()) } else { None }
    };
    until(PATIENCE, "an event after the page has begun to follow them", arrives).await;
    browser.open(&format!("{}/#page=data", machines.url(1))).await;
    browser.until(&shows("#state-note", "Only admins and viewers")).await;

    browser.click("#token").await;
    log_in(&viewer).await;
    browser.until(&format!("{offered} === 'Cluster,Data,Timers,Events,Download a backup'")).await;
    browser.until(&begins_with("#rows", 1)).await;
    filter(&browser, "attempts", ">", "2").await;
    browser.until(&shows("#rows-state", "no field `attempts`, but number, task, attempt, worker")).await;
    browser.click("#conditions a").await;
    browser.until("document.querySelector('#scan').hidden").await;
    filter(&browser, "attempt", ">", "2").await;
    browser.until(&shows("#scan-state", "2 found in")).await;
    let keys = "return [...document.querySelectorAll('#rows td a')].map((link) => link.textContent)";
    assert_eq!(browser.run(keys).await, json!(["1", "4"]));

    browser.open(&format!("{}/#table=jobs.open&where=attempt", machines.url(1))).await;
    browser.until(&shows("#scan-state", "the condition `attempt`")).await;
}
