//! The page at `/` of a node, as an operator uses it.

use std::sync::Arc;

use serde_json::json;

use super::{Browser, with_browser};
use crate::cluster::secure::Secured;
use crate::common::machines::{Machines, PATIENCE};

/// An expression for whether an element shows a text.
fn shows(selector: &str, text: &str) -> String {
    format!("document.querySelector({}).textContent.includes({})", json!(selector), json!(text))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_shows_the_cluster_and_its_keys() {
    with_browser(cluster).await;
}

async fn cluster(browser: Arc<Browser>) {
    let mut machines = Machines::founded(3).await;
    let leader = machines.leader().await;
    browser.open(&machines.url(leader)).await;
    browser.until(&shows("#health", "All 3 nodes serve")).await;
    browser.until("document.querySelectorAll('#tiles li').length === 8").await;

    browser.click("#new").await;
    browser.fill("#key", "colour").await;
    browser.fill("#value", "<b>blue</b>").await;
    browser.click("#save").await;
    browser.until(&shows("#keys tbody", "<b>blue</b>")).await;
    browser.click("#keys td button").await;
    // Somebody else changes the key in the meantime.
    machines.client(machines.ids()).try_put("colour", "green", 1, PATIENCE).await.unwrap();
    browser.fill("#value", "red").await;
    browser.click("#save").await;
    browser.until(&shows("#editor-state", "The key has version 2 now")).await;
    browser.click("#close").await;
    browser.click("#search button").await;
    browser.until(&shows("#keys tbody", "green")).await;
    browser.click("#keys td button").await;
    browser.click("#remove").await;
    browser.until(&shows("#keys-state", "No keys")).await;

    let follower = machines.ids().into_iter().find(|id| *id != leader).unwrap();
    machines.kill(follower).await;
    browser.until(&shows("#health", "1 of 3 nodes cannot be reached")).await;
    browser.until(&shows("#events", &format!("Node {follower} cannot be reached"))).await;
    assert_eq!(browser.console().await, Vec::<String>::new());

    let mut full = Machines::new(1);
    full.start(1, &["--quota-bytes", "1"]).await;
    browser.open(&full.url(1)).await;
    browser.until(&shows("#health", "This node has a problem: the state has reached its quota")).await;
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
    browser.until(&shows("#live", "A token is needed")).await;
    browser.click("#token").await;
    browser.fill("#token-input", &token).await;
    browser.click("#token-dialog button.primary").await;
    browser.until(&shows("#health", "All 3 nodes serve")).await;
    browser.until(&shows("#keys-state", "`ada` may not read")).await;
    browser.fill("#prefix", "config/").await;
    browser.click("#search button").await;
    browser.until(&shows("#keys-state", "No keys")).await;
}
