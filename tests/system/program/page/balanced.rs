//! The console behind a load balancer, while its cluster loses one node after another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Method, Response, StatusCode, Uri, header};
use tokio::net::TcpListener;

use super::console::{HAS_FIGURES, shows};
use super::{Browser, with_browser};
use crate::common::machines::{Machines, PATIENCE};
use crate::common::process::new_command;
use crate::common::wait::until;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_works_behind_a_balancer_and_names_dead_nodes() {
    with_browser(balanced).await;
}

async fn balanced(browser: Arc<Browser>) {
    let mut machines = Machines::bootstrapped(3).await;
    browser.open(&balancer([1, 2, 3].map(|id| machines.url(id)), &[]).await).await;
    browser.until(&shows("#health", "The cluster survives 1 failure.")).await;
    browser.until(&format!("{} && !{}", shows("#node", "Node 1Node 2Node 3"), shows("#members", "this one"))).await;
    for id in 1..=3 {
        browser.click(&format!("#node option[value='{id}']")).await;
        browser.until(HAS_FIGURES).await;
    }
    machines.client(machines.ids()).try_put("large", &"ü".repeat(700_000), 0, PATIENCE).await.unwrap();
    backup(&browser).await;

    machines.kill(3).await;
    browser.until(&shows("#health", "node 3. The cluster still serves, but survives no further failure")).await;
    machines.kill(2).await;
    browser.until(&shows("#health", "Node 1 cannot reach nodes 2 and 3. A quorum needs 2 of the 3 voters")).await;
    browser.until("[...document.querySelectorAll('#members li')].map((it) => it.className) == ',down,down'").await;
    machines.kill(1).await;
    browser.until(&shows("#health", "No node answers at this URL")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_console_names_the_cause_if_a_proxy_replaces_the_host() {
    with_browser(refused).await;
}

async fn refused(browser: Arc<Browser>) {
    let machines = Machines::bootstrapped(1).await;
    // Without TLS, a browser sends `Sec-Fetch-Site` only to the local machine.
    let url = balancer([1; 3].map(|id| machines.url(id)), &["host", "sec-fetch-site"]).await;
    browser.open(&url).await;
    browser.until(&shows("#health", &format!("refuses calls from {url}. Let the proxy pass the Host header"))).await;
    browser.until("document.querySelector('#token').hidden").await;
}

/// The button saves a file that can be restored.
async fn backup(browser: &Browser) {
    browser.click("#backup").await;
    browser.until(&shows("#backup-state", "Downloaded revision")).await;
    let saved = async || {
        let file = browser.downloads().read_dir().ok()?.next()?.ok()?.path();
        (file.extension()? == "backup" && file.metadata().ok()?.len() > 0).then_some(file)
    };
    let file = until(PATIENCE, "the download", saved).await;
    let data = browser.downloads().join("restored");
    let mut restore = new_command(env!("CARGO_BIN_EXE_traitwire"));
    let output = restore.arg("restore").arg(file).arg("--data").arg(data).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Starts a proxy that sends each request to the next node that runs, without the `dropped` headers. Returns its URL.
async fn balancer(nodes: [String; 3], dropped: &'static [&str]) -> String {
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let turns = Arc::<[AtomicUsize; 2]>::default();
    let pass = move |method: Method, uri: Uri, mut headers: HeaderMap, body: Bytes| async move {
        headers.remove(header::ACCEPT_ENCODING);
        for name in dropped {
            headers.remove(*name);
        }
        // Other requests must not keep those for metrics from a node by chance.
        let turns = &turns[usize::from(uri == "/metrics")];
        for node in nodes.iter().cycle().skip(turns.fetch_add(1, Ordering::Relaxed)).take(nodes.len()) {
            let request = http.request(method.clone(), format!("{node}{uri}")).headers(headers.clone());
            if let Ok(response) = request.body(body.clone()).send().await {
                return Ok(Response::<reqwest::Body>::from(response).map(Body::new));
            }
        }
        Err(StatusCode::SERVICE_UNAVAILABLE)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(pass)).into_future());
    url
}
