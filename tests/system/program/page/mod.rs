//! The page of documentation in a real browser: from a live server, and as a file.
//!
//! The tests run with `--ignored`, and need chromedriver (on Debian: `chromium chromium-driver`).
mod balanced;
mod browser;
mod console;
mod data;
mod filter;

use std::sync::Arc;

use crate::common::process::{Process, ServerProcess, example, new_command};
use crate::common::wait::soon;
use browser::Browser;
use serde_json::{Value, json};

/// Keys as WebDriver writes them.
const TAB: &str = "\u{e004}";
const ENTER: &str = "\u{e007}";
const ESCAPE: &str = "\u{e00c}";
const ARROW_DOWN: &str = "\u{e015}";

/// Which methods and types the page shows.
const SHOWN: &str = "const articles = [...document.querySelectorAll('article')];
    return articles.filter((article) => article.checkVisibility()).map(({ id }) => id)";

/// Runs `steps` with a browser, and ends it whatever comes of them.
async fn with_browser<F: Future<Output = ()> + Send + 'static>(steps: impl FnOnce(Arc<Browser>) -> F) {
    let browser = Arc::new(Browser::start().await);
    let ended = tokio::spawn(steps(Arc::clone(&browser))).await;
    browser.quit().await;
    if let Err(error) = ended {
        // The logs of the nodes follow the first message, so it is repeated at the end.
        panic!("{error}");
    }
}

/// Searches by keys alone, and returns the ids of what is left.
async fn search(browser: &Browser, text: &str) -> Value {
    browser.press(&format!("{ESCAPE}/")).await;
    browser.until("document.activeElement.id === 'search'").await;
    browser.press(text).await;
    browser.until("!document.querySelector('#found').hidden").await;
    browser.run(SHOWN).await
}

/// Goes to a method by the contents, which unfolds it, and opens its form.
async fn open_form(browser: &Browser, method: &str) {
    browser.click(&format!("nav a[href='#method-{method}']")).await;
    browser.click(&format!("[id='method-{method}'] .try button")).await;
}

/// Sends these arguments with the form of a method, and waits until all that is expected is shown.
async fn call(browser: &Browser, method: &str, arguments: &str, expected: &[&str]) {
    let article = format!("#method-{method}");
    // What an earlier call has shown is not to be taken for the answer.
    let clear =
        format!("for (const part of document.querySelector('{article} .answer').children) part.textContent = ''");
    browser.run(&clear).await;
    browser.fill(&format!("{article} textarea"), arguments).await;
    browser.click(&format!("{article} button[type=submit]")).await;
    for text in expected {
        let answer = format!("document.querySelector('{article} .answer').textContent");
        browser.until(&format!("{answer}.includes({})", json!(text))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn a_live_page_is_searched_followed_and_calls_its_server() {
    with_browser(live).await;
}

async fn live(browser: Arc<Browser>) {
    let server = ServerProcess::start(["--memory"]).await;
    browser.open(&format!("{}/_schema/docs", server.url())).await;
    assert_eq!(browser.run("return document.title").await, "Traitwire API");

    // The first key leads past the contents, and all fields have names.
    browser.press(TAB).await;
    browser.until("document.activeElement.className === 'skip'").await;
    let unnamed = "const fields = [...document.querySelectorAll('input, textarea')];
        return fields.filter((field) => !field.labels.length).length";
    assert_eq!(browser.run(unnamed).await, 0);

    let text = browser.run("return document.querySelector('main').textContent").await.to_string();
    assert!(text.contains("gRPC: traitwire.kv.v1.Kv") && !text.contains("kv.rs"));
    browser.until("!document.querySelector('#method-put .messages').checkVisibility()").await;

    let all = browser.run(SHOWN).await;
    assert_eq!(search(&browser, "put").await, json!(["method-put", "type-KVError", "type-KvPutArgs", "type-PutReply"]));
    assert_eq!(search(&browser, "no such thing").await, json!([]));
    assert_eq!(search(&browser, "writes key").await, json!(["method-put"]));
    browser.press(ENTER).await;
    browser.until("location.hash === '#method-put'").await;

    // A link may lead to what the search hides.
    browser.click("#method-put a[href='#type-PutReply']").await;
    browser.until("document.querySelector(':target').id === 'type-PutReply'").await;
    let is_in_sight = "(() => { const { top, bottom } = document.querySelector(':target').getBoundingClientRect(); \
                       return top >= 0 && top < innerHeight && bottom > 0; })()";
    browser.until(is_in_sight).await;
    assert_eq!(browser.run(SHOWN).await, all);

    colours_change(&browser).await;
    assert_eq!(browser.console().await, Vec::<String>::new());
    calls(&browser, server.url()).await;
}

/// The example whose page shows a stream, and the documents of that stream.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn a_page_follows_a_stream() {
    with_browser(streams).await;
}

async fn streams(browser: Arc<Browser>) {
    let mut server = Process::start(new_command(example("progress")).arg("127.0.0.1:0")).unwrap();
    let url = soon(server.out.next()).await.unwrap();
    browser.open(&url).await;
    browser.click("#start").await;
    browser.until("/^Step [0-9]+ of 40$/.test(document.querySelector('#text').textContent)").await;
    browser.until("document.querySelector('#text').textContent === 'Done.'").await;
    assert_eq!(browser.run("return document.querySelector('#bar').value").await, 40);

    browser.open(&format!("{url}/api/_schema/docs")).await;
    open_form(&browser, "jobs.follow").await;
    let answer = "document.querySelector('[id=\"method-jobs.follow\"] .answer').textContent";
    browser.fill("[id='method-jobs.follow'] textarea", r#"{"job":0,"after":37}"#).await;
    browser.click("[id='method-jobs.follow'] button[type=submit]").await;
    browser.until(&format!("{answer}.startsWith('Ended3 items') && {answer}.includes('\"step\": 40')")).await;
    let start = "return fetch('../jobs.start', { method: 'POST', body: '{\"steps\":1000}' }).then((it) => it.json())";
    assert_eq!(browser.run(start).await, 1);
    browser.fill("[id='method-jobs.follow'] textarea", r#"{"job":1}"#).await;
    browser.click("[id='method-jobs.follow'] button[type=submit]").await;
    browser.until(&format!("{answer}.startsWith('Live') && {answer}.includes('\"step\": 2')")).await;
    browser.click("[id='method-jobs.follow'] button[type=submit]").await;
    browser.until(&format!("{answer}.startsWith('Stopped')")).await;
    assert_eq!(browser.console().await, Vec::<String>::new());
}

async fn colours_change(browser: &Browser) {
    let ground = "return getComputedStyle(document.body).backgroundColor";
    let light = browser.run(ground).await;
    browser.click("#theme").await;
    let dark = browser.run(ground).await;
    assert_ne!(light, dark);
    browser.click("#theme").await;
    assert_eq!(browser.run(ground).await, light);
}

/// The articles of `put` and `get` are open.
async fn samples_and_types(browser: &Browser, url: &str) {
    let sample = "document.querySelector('#method-get .samples figure:not([hidden])').textContent";
    browser.until(&format!("{sample}.includes(\"curl -X POST '{url}/get'\")")).await;
    // The choice of a language holds for all methods.
    browser.click("#method-put .tab:nth-child(3)").await;
    browser.until(&format!("{sample}.includes('Client([\"{url}\"])') && {sample}.includes('client.kv.get(')")).await;

    browser.click("#method-put .arguments .nested > summary").await;
    browser.until("document.querySelector('#method-put .arguments .nested dt')?.checkVisibility()").await;
    let links = "return [...document.querySelectorAll('.documents a')].map((link) => link.href)";
    for link in browser.run(links).await.as_array().unwrap() {
        assert_eq!(reqwest::get(link.as_str().unwrap()).await.unwrap().status(), 200, "{link}");
    }
}

async fn calls(browser: &Browser, url: &str) {
    for method in ["put", "get"] {
        open_form(browser, method).await;
    }
    samples_and_types(browser, url).await;
    let text = "</pre><script>throw 1</script>";
    let put = json!({ "key": "k", "value": text, "version": 0 }).to_string();
    call(browser, "put", &put, &["200 OK", "\"version\": 1", "\"err\": null"]).await;
    call(browser, "get", r#"{"key":"k"}"#, &["200 OK", text]).await;
    browser.until("/\\d ms/.test(document.querySelector('#method-get .state').textContent)").await;
    // No number of the browser holds these digits; they are sent as they are written.
    let put = r#"{"key":"k","value":"w","version":18446744073709551615}"#;
    call(browser, "put", put, &["Refused: \"Version\"", "200 OK", "\"err\": \"Version\""]).await;
    let kind = "return document.querySelector('#method-put .state span').className";
    assert_eq!(browser.run(kind).await, "refused");
    assert_eq!(browser.console().await, Vec::<String>::new());

    call(browser, "put", "{", &["The arguments are not valid JSON"]).await;
    browser.until("document.querySelector('#method-put textarea').matches('[aria-invalid=true]')").await;
    assert_eq!(browser.console().await, Vec::<String>::new());
    let put = r#"{"key":"k","value":"v","version":-1}"#;
    call(browser, "put", put, &["400 Bad Request", "`version` does not fit"]).await;
    // The browser itself notes every answer that is an error, and nothing else has gone wrong.
    for line in browser.console().await {
        assert!(line.contains("/put - Failed to load resource") && line.contains("400"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser"]
async fn the_exported_page_works_without_a_server() {
    with_browser(offline).await;
}

async fn offline(browser: Arc<Browser>) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("page.html");
    let export = new_command(env!("CARGO_BIN_EXE_traitwire")).args(["schema", "export", "--html"]).arg(&file).status();
    assert!(export.await.unwrap().success());
    browser.open(&format!("file://{}", file.display())).await;
    assert_eq!(search(&browser, "append").await[0], "method-raft.append_entries");
    browser.click("[id='method-raft.append_entries'] summary").await;
    browser.click("article[id='method-raft.append_entries'] a[href='#type-Sender']").await;
    browser.until("document.querySelector(':target').checkVisibility()").await;
    // Nobody is there to be called.
    let forms = "return document.querySelectorAll('.try:not([hidden]), form').length";
    assert_eq!(browser.run(forms).await, 0);
    colours_change(&browser).await;
    assert_eq!(browser.console().await, Vec::<String>::new());
}
