//! The page at `/`, on which people see the cluster and its service. It needs nothing but the node that serves it.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use traitwire::HttpServer;
use traitwire::http::HeaderValue;

use crate::cli::application::application;
use crate::cli::extras::Console;
use crate::program_name::{DEFAULT_NAME, program_name};
use crate::replicated::event_streams_of;

const PAGE: &str = include_str!("console/page.html");
const DATA_PAGE: &str = include_str!("console/data.html");
const STYLE: &str = concat!(include_str!("console/page.css"), include_str!("console/lists.css"));
/// What the consoles of all applications share. The files have one scope, and none calls the node before `start`.
const SCRIPT: &str = concat!(
    include_str!("console/page.js"),
    include_str!("console/pages.js"),
    include_str!("console/cluster.js"),
    include_str!("console/metrics.js"),
    include_str!("console/backup.js"),
    include_str!("console/state.js"),
    include_str!("console/values.js"),
    include_str!("console/grid.js"),
    include_str!("console/details.js"),
    include_str!("console/data.js"),
    include_str!("console/scan.js"),
    include_str!("console/filter.js"),
    include_str!("console/save.js"),
    include_str!("console/idempotency.js"),
);

/// The pages for a service that brings none of its own: its timers and its events.
const ANY_SERVICE: Console = Console {
    html: include_str!("console/service.html"),
    script: concat!(
        include_str!("console/timers.js"),
        include_str!("console/events.js"),
        include_str!("console/service.js"),
    ),
};

/// The name of the application in titles.
pub(super) fn title() -> &'static str {
    if program_name() == DEFAULT_NAME { "Traitwire" } else { program_name() }
}

/// Fills the placeholders of the page with the application's own parts, or else with those for any service, and serves
/// the result at `/`.
pub(super) fn add(server: HttpServer) -> HttpServer {
    let Console { html, script } = application().extras.console.unwrap_or(ANY_SERVICE);
    let script = [SCRIPT, script].concat();
    // These are the names of the methods that stream events. Method names need no escaping for HTML.
    let streams = event_streams_of(application().services.iter().copied()).collect::<Vec<_>>().join(" ");
    let pages: String = application().pages.iter().map(|path| page_link(path)).collect();
    let page = PAGE
        .replace("{TITLE}", &escape(title()))
        .replace("{PAGES}", &pages)
        .replace("{STREAMS}", &streams)
        .replace("{DATA}", DATA_PAGE)
        .replace("{OWN}", html)
        .replace("{STYLE}", STYLE)
        .replace("{SCRIPT}", &script);
    server.page("", page, policy(&script))
}

/// The link to a page of the application. One at the empty path has none, because the console takes its place.
fn page_link(path: &str) -> String {
    match escape(path.trim_matches('/')) {
        path if path.is_empty() => String::new(),
        path => format!(r#"<a href="./{path}">{path}</a> "#),
    }
}

/// Escapes a text for HTML. `{` is escaped too, so that the text cannot contain a placeholder.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;").replace('{', "&#123;")
}

/// The page may run its own script and style, which the browser recognizes by their hashes, and call its node.
fn policy(script: &str) -> HeaderValue {
    let hash = |text: &str| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        hash(script),
        hash(STYLE),
    );
    HeaderValue::try_from(policy).expect("a policy consists of printable characters")
}
