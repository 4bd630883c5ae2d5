//! The data, timers and events of a service in the console, as `docs/operating/console.md` describes them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;

use super::console::shows;
use super::{ARROW_DOWN, Browser, ENTER, ESCAPE, with_browser};
use crate::program::state::{Example, queue};

/// An expression for whether the first cell of a list has this text.
pub(super) fn begins_with(list: &str, text: impl ToString) -> String {
    format!("document.querySelector('{list} td')?.textContent === {}", json!(text.to_string()))
}

const NO_DIALOG: &str = "!document.querySelector('dialog[open]')";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_shows_why_a_job_is_stuck() {
    with_browser(stuck_job).await;
}

async fn stuck_job(browser: Arc<Browser>) {
    let mut jobs = queue(1).await;
    jobs.call("jobs.add", json!({ "task": r#"{"to":"ada","id":18446744073709551615}"# })).await;
    for number in 5..=60 {
        jobs.call("jobs.add", json!({ "task": format!("task {number} {}", "and so on ".repeat(50)) })).await;
    }
    browser.open(&jobs.machines.url(1)).await;
    browser.until(&shows("#health", "The node serves")).await;
    browser.until("document.querySelector('nav a[href=\"./queue\"]')").await;
    browser.click("#data-tab").await;
    browser.until(&format!("{} && {}", shows("#fields", "jobs.open60"), shows("#rows thead", "attemptworker"))).await;
    browser.until(&shows("#rows", r#""<img src=x onerror=alert(1)>\u001b[2J\u009b\u202e\n""#)).await;
    browser.until("!document.querySelector('main img') && document.querySelector('#rows .mark')").await;

    details(&browser).await;
    pages(&browser).await;
    idempotency_keys(&browser).await;
    released_addresses(&browser, &jobs.machines.url(1)).await;
    sizes(&browser, &jobs.machines.url(1)).await;

    // The browser notes each answer that is an error, and nothing else has gone wrong.
    for line in browser.console().await {
        assert!(line.contains("backup.state.rows - Failed to load"), "{line}");
    }
    // A page has figures only after its second sample, and without figures it marks none as old.
    browser.open(&format!("{}/#table=jobs.open", jobs.machines.url(1))).await;
    browser.until(&format!("{} && {}", shows("#tiles", "/s"), begins_with("#rows", 1))).await;
    jobs.machines.kill(1).await;
    browser.until(&shows("#state-note", "cannot be read now")).await;
    browser.until(&shows("#figures-age", "are old")).await;
    browser.until("document.querySelector('#rows td').checkVisibility()").await;
    browser.until("document.querySelector('#cluster-tab.bad')").await;
}

/// The details of rows, by mouse and by keyboard.
async fn details(browser: &Browser) {
    browser.click("#rows td:last-child").await;
    browser.until(&shows("#row-value", "\"attempt\": 1")).await;
    browser.until(&shows("#row-facts", "jobs.give_back")).await;
    browser.press(ESCAPE).await;
    browser.until("!location.hash.includes('row') && document.activeElement.textContent === '1'").await;

    browser.press(&format!("{ARROW_DOWN}{ARROW_DOWN}{ENTER}")).await;
    browser.until(&shows("#row-state", "only its beginning")).await;
    browser.run("history.back()").await;
    browser.until(&format!("{NO_DIALOG} && location.hash === '#page=data'")).await;
}

async fn pages(browser: &Browser) {
    // The large third row fills the first page.
    for (button, first_key) in [("#rows-next", 4), ("#rows-next", 54), ("#rows-previous", 4), ("#rows-first", 1)] {
        browser.click(button).await;
        browser.until(&begins_with("#rows", first_key)).await;
    }
    browser.run("history.back()").await;
    browser.until(&begins_with("#rows", 4)).await;

    // JSON within a text has no backslashes, and all its digits.
    browser.until(&shows("#rows", r#"{"to":"ada","id":18446744073709551615}"#)).await;
    browser.click("#rows td a").await;
    browser.until(&shows("#row-value", "{\n    \"to\": \"ada\",\n    \"id\": 18446744073709551615\n  }")).await;
    browser.click("#row-unfold").await;
    browser.until(&shows("#row-value", r#""{\"to\":\"ada\""#)).await;
    browser.press(ESCAPE).await;
    browser.until("!location.hash.includes('row')").await;

    browser.fill("#jump-key", "seventeen").await;
    browser.click("#jump button").await;
    browser.until(&shows("#rows-state", "`seventeen` is not a key of `jobs.open`")).await;
    browser.fill("#jump-key", "17").await;
    browser.click("#jump button").await;
    browser.until(&begins_with("#rows", 17)).await;

    // The address keeps the place, and so does the tab.
    browser.run("document.body.dataset.old = true; location.reload()").await;
    browser.until(&format!("!document.body.dataset.old && {}", begins_with("#rows", 17))).await;
    browser.click("#timers-tab").await;
    browser.until(&shows("#timers", r#" minjobs.give_back{"number":1}"#)).await;
    browser.click("#data-tab").await;
    browser.until("location.hash === '#table=jobs.open&from=17'").await;
}

async fn idempotency_keys(browser: &Browser) {
    browser.click("#fields a[href='#idempotency=']").await;
    browser.until(&shows("#uses-state", "Enter the idempotency key")).await;
    browser.fill("#use-key", &format!("first job{ENTER}")).await;
    browser.until(&format!("{} && {}", begins_with("#uses", "jobs.add"), shows("#uses td:last-child", "1"))).await;
    browser.fill("#use-key", &format!("second job{ENTER}")).await;
    browser.until(&shows("#uses-state", "No command has used this key")).await;
}

/// Each form of address that release 0.1.5 has written. They are more than a browser has connections to a node, so
/// this also fails if a page that was left keeps its stream.
async fn released_addresses(browser: &Browser, url: &str) {
    let is_seen = |selector: &str, text: &str| {
        format!("document.querySelector('{selector}').checkVisibility() && {}", shows(selector, text))
    };
    for (fragment, expected) in [
        ("table=jobs.free", begins_with("#rows", 2)),
        ("table=jobs.open&from=17&reverse=1", is_seen("#rows tbody", "16task 16")),
        ("table=jobs.open&prefix=17", is_seen("#jump", "Prefix") + "&& document.querySelector('#jump-key').value"),
        ("table=jobs.open&row=1", is_seen("#row-value", "print")),
        ("table=jobs.open&timer=1&row=1", is_seen("#row-value", "print")),
        ("field=jobs.added", is_seen("#row-value", "60")),
        ("timer=1", is_seen("#timers", "jobs.give_back")),
        ("table=jobs.open&timer=2", is_seen("#timers-state", "No timer has this key")),
    ] {
        browser.open("about:blank").await;
        browser.open(&format!("{url}/#{fragment}")).await;
        browser.until(&expected).await;
    }
}

async fn sizes(browser: &Browser, url: &str) {
    browser.resize(1440, 900).await;
    browser.open(&format!("{url}/#table=jobs.open&from=4")).await;
    browser.until(&begins_with("#rows", 4)).await;
    let in_sight = "const rows = [...document.querySelectorAll('#rows tbody tr')];
        const boxes = rows.map((row) => row.getBoundingClientRect());
        return boxes.filter(({ bottom, right }) => bottom <= innerHeight && right <= innerWidth).length";
    let rows = browser.run(in_sight).await;
    assert!(rows.as_u64() >= Some(20), "the first screen has only {rows} whole rows");

    browser.resize(390, 844).await;
    browser.run("document.querySelector('#token').hidden = false").await;
    for (fragment, selector) in [
        ("page=cluster", "#members li"),
        ("page=timers", "#timers td"),
        ("page=events", "#events td"),
        ("idempotency=first+job", "#uses td"),
        ("table=jobs.open&where=task+contains+and+so+on+and+so+on+and+so+on+and+so+on+and+so+on", "#save-csv"),
        ("table=jobs.open&row=5", "#row-value"),
    ] {
        browser.open(&format!("{url}/#{fragment}")).await;
        browser.until(&format!("document.querySelector('{selector}')?.checkVisibility()")).await;
        browser.assert_fits_width(fragment).await;
    }
    let unnamed = "const fields = [...document.querySelectorAll('input, select')];
        return fields.filter((field) => !field.labels.length && !field.ariaLabel).map(({ id }) => id)";
    assert_eq!(browser.run(unnamed).await, json!([]));

    let last_tab_fits = "document.documentElement.style.fontSize = '200%';
        const { right } = document.querySelector('#tabs a:last-child').getBoundingClientRect();
        document.documentElement.style.fontSize = '';
        return right <= innerWidth";
    assert_eq!(browser.run(last_tab_fits).await, true, "with large letters, the last tab is cut");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn timers_and_events_have_more_than_one_page() {
    with_browser(timers_and_events).await;
}

async fn timers_and_events(browser: Arc<Browser>) {
    let jobs = Example::start("jobs", 1).await;
    for number in 1..=60 {
        jobs.call("jobs.add", json!({ "task": "print" })).await;
        jobs.call("jobs.take", json!({ "seconds": 3600 + number })).await;
    }
    browser.open(&format!("{}/#page=timers", jobs.machines.url(1))).await;
    browser.until(&format!("{} && {}", begins_with("#timers", 1), shows("#timers-facts", "60 pending"))).await;
    browser.click("#timers-next").await;
    browser.until(&format!("{} && document.querySelector('#timers-next').disabled", begins_with("#timers", 51))).await;
    browser.click("#timers td a").await;
    browser.until(&shows("#row-value", "\"number\": 51")).await;
    browser.press(ESCAPE).await;
    browser.until(NO_DIALOG).await;
    browser.click("#only-failed").await;
    browser.until(&shows("#timers-state", "No failed timers")).await;

    let newest_is = |event: &str| format!("document.querySelector('#events td:last-child')?.textContent === '{event}'");
    browser.click("#events-tab").await;
    browser.until(&newest_is(r#"{"taken":60}"#)).await;
    for event in [r#"{"taken":35}"#, r#"{"taken":10}"#] {
        browser.click("#events-next").await;
        browser.until(&newest_is(event)).await;
    }
    browser.run("history.back()").await;
    browser.until(&newest_is(r#"{"taken":35}"#)).await;
    assert_eq!(browser.console().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn events_are_found_by_a_text_and_by_a_time() {
    with_browser(find_events).await;
}

async fn find_events(browser: Arc<Browser>) {
    let jobs = Example::start("jobs", 1).await;
    jobs.call("jobs.add", json!({ "task": "print" })).await;
    jobs.call("jobs.take", json!({ "seconds": 3600 })).await;
    // The next events get a later date, and are more than a search reads in one step.
    tokio::time::sleep(Duration::from_millis(50)).await;
    for _ in 0..21 {
        join_all((0..50).map(|_| jobs.call("jobs.add", json!({ "task": "print" })))).await;
    }
    let events = "[...document.querySelectorAll('#events td:last-child')].map((cell) => cell.textContent)";
    browser.open(&format!("{}/#page=events", jobs.machines.url(1))).await;
    browser.until(&format!("{events}.length === 50")).await;
    browser.until("$('#events td:last-child').getBoundingClientRect().left > innerWidth / 2").await;

    browser.fill("#event-text", &format!("TAKEN{ENTER}")).await;
    browser.until(&format!(r#"{events}.join() === '{{"taken":1}}' && location.hash.endsWith('text=TAKEN')"#)).await;
    let date = browser.run("return $('#events time').textContent").await;
    let revision = browser.run("return $('#events td').textContent").await;
    browser.click("#events td a").await;
    browser.until(&shows("#row-facts", &format!("log --since {0} --until {0}", revision.as_str().unwrap()))).await;
    browser.press(ESCAPE).await;
    browser.until(NO_DIALOG).await;

    // The numbers 10, 100 to 109, and 1000 to 1051 take two pages.
    browser.fill("#event-text", &format!(":10{ENTER}")).await;
    browser.until(&format!(r#"{events}[49] === '{{"added":1002}}'"#)).await;
    browser.click("#events-next").await;
    browser.until(&format!(r#"{events}.length === 13 && {events}[0] === '{{"added":1001}}'"#)).await;
    browser.fill("#event-text", &format!("<b>{ENTER}")).await;
    browser.until(&shows("#events-state", "None of the events")).await;

    browser.fill("#event-text", "").await;
    browser.fill("#event-until", &format!("{}{ENTER}", date.as_str().unwrap())).await;
    browser.until(&format!(r#"{events}.join() === '{{"taken":1}},{{"added":1}}'"#)).await;
    browser.fill("#event-until", &format!("<i>noon{ENTER}")).await;
    browser.until(&shows("#events-state", "“<i>noon” is not a valid time")).await;
    for (text, expected) in [
        ("2030-05-17 9:41", json!("2030-05-17T09:41:00.000Z")),
        ("2030-05-17T11:41:54.25+02:00", json!("2030-05-17T09:41:54.250Z")),
        ("2030-02-30 09:41Z", json!(null)),
        ("2030-05-17", json!(null)),
        ("25:00", json!(null)),
    ] {
        assert_eq!(browser.run(&format!("return new Date(parseTime('{text}')).toJSON()")).await, expected, "{text}");
    }
    assert_eq!(browser.console().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn large_rows_keep_their_columns() {
    with_browser(large_rows).await;
}

async fn large_rows(browser: Arc<Browser>) {
    let jobs = Example::start("jobs", 1).await;
    jobs.call("jobs.add", json!({ "task": "x".repeat(10_000) })).await;
    jobs.call("jobs.add", json!({ "task": r#"<b>",{\"#.repeat(100_000) })).await;
    let cells = "return [...$('#rows').rows].map((row) => [...row.cells].map((cell) => cell.textContent.slice(0, 8)))";
    let head = ["Key", "number", "task", "attempt", "worker"];
    browser.open(&format!("{}/#table=jobs.open", jobs.machines.url(1))).await;
    browser.until(&begins_with("#rows", 1)).await;
    let expected = json!([head, ["1", "1", "xxxxxxxx", "0", "null"], ["2", "2", "cut \"<b>", "…", "…"]]);
    assert_eq!(browser.run(cells).await, expected);

    // Without a whole row, the page has the columns up to the cut.
    browser.open(&format!("{}/#table=jobs.open&from=2", jobs.machines.url(1))).await;
    browser.until(&begins_with("#rows", 2)).await;
    assert_eq!(browser.run(cells).await, json!([head[..3], ["2", "2", "cut \"<b>"]]));

    for (cut, fields) in [
        (r#"{"a":[1,{"b":"],\""}],"c":{"d":1,"#, json!({ "a": [1, { "b": "],\"" }], "c": null })),
        (r#"{"a":1,"lon"#, json!({ "a": 1 })),
        ("{", json!({})),
    ] {
        assert_eq!(browser.run(&format!("return cutRecordOf({{ cut: {} }}).fields", json!(cut))).await, fields);
    }
    assert_eq!(browser.console().await, Vec::<String>::new());
}
