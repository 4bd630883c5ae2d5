//! The data of a service in the console, as `docs/operating/state.md` describes it.

use std::sync::Arc;

use serde_json::json;

use super::console::shows;
use super::{Browser, ESCAPE, with_browser};
use crate::program::state::queue;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_shows_why_a_job_is_stuck() {
    with_browser(stuck_job).await;
}

async fn stuck_job(browser: Arc<Browser>) {
    let mut jobs = queue(1).await;
    for number in 4..=30 {
        jobs.call("jobs.add", json!({ "task": format!("task {number}") })).await;
    }
    browser.open(&jobs.machines.url(1)).await;
    browser.until(&format!("{} && {}", shows("#fields", "jobs.open30"), shows("#rows thead", "attemptworker"))).await;
    browser.until(&shows("#rows", r#""<img src=x onerror=alert(1)>\u001b[2J\u009b\u202e\n""#)).await;
    browser.until("!document.querySelector('main img') && document.querySelector('#rows .mark')").await;
    browser
        .until(&format!("{} && {}", shows("#timers", "in 10 min"), shows("#timers", r#"jobs.give_back {"number":1}"#)))
        .await;
    browser.until(&format!("{} && document.querySelector('#tail time')", shows("#tail", r#"{"added":30}"#))).await;
    browser.until("document.querySelector('nav a[href=\"./queue\"]')").await;

    browser.click("#rows td a").await;
    browser
        .until(&format!("{} && {}", shows("#row-value", "\"attempt\": 1"), shows("#row-timer", "jobs.give_back")))
        .await;
    browser.press(ESCAPE).await;
    browser.until("!location.hash.includes('row')").await;
    browser.click("#rows tr:nth-child(3) td a").await;
    browser.until(&shows("#row-state", "only its beginning")).await;
    browser.press(ESCAPE).await;
    pages(&browser).await;

    browser.resize(390, 844).await;
    browser.run("document.querySelector('#token').hidden = false").await;
    let sizes = "return [innerWidth, document.documentElement.scrollWidth <= innerWidth, \
        document.querySelector('.bar').offsetHeight < 70]";
    assert_eq!(browser.run(sizes).await, json!([390, true, true]), "the page fits a phone, and its bar one line");

    // The browser notes each answer that is an error, and nothing else has gone wrong.
    assert!(browser.console().await.iter().all(|line| line.contains("backup.state.rows - Failed to load")));
    // The reloaded page has figures only after its second sample, and without figures it marks none as old.
    browser.until(&shows("#tiles", "/s")).await;
    jobs.machines.kill(1).await;
    browser
        .until(&format!("{} && {}", shows("#figures-age", "are old"), shows("#data-state", "cannot be read now")))
        .await;
    browser.until("document.querySelector('#rows td').checkVisibility()").await;
}

async fn pages(browser: &Browser) {
    let first_key_is = |key: u32| format!("document.querySelector('#rows td')?.textContent === '{key}'");
    // The large third row fills the first page.
    for (button, first_key) in [("#rows-next", 4), ("#rows-next", 24), ("#rows-previous", 4), ("#rows-previous", 1)] {
        browser.click(button).await;
        browser.until(&first_key_is(first_key)).await;
    }
    browser.fill("#jump-key", "seventeen").await;
    browser.click("#jump button").await;
    browser.until(&shows("#rows-state", "`seventeen` is not a key of `jobs.open`")).await;
    browser.fill("#jump-key", "17").await;
    browser.click("#jump button").await;
    browser.until(&first_key_is(17)).await;

    // The address keeps the place, and the node the events.
    browser.run("document.body.dataset.old = true; location.reload()").await;
    browser.until(&format!("!document.body.dataset.old && {}", first_key_is(17))).await;
    browser.until(&shows("#tail", r#"{"added":30}"#)).await;
    browser.fill("#timer-key", "2").await;
    browser.click("#find-timer button").await;
    browser.until(&shows("#timers-state", "No timer has this key")).await;
}
