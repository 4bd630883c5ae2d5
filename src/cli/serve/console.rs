//! The page at `/`, on which people see the cluster and its keys. It needs nothing but the node that serves it.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use traitwire::HttpServer;
use traitwire::http::HeaderValue;

const PAGE: &str = include_str!("console/page.html");
const STYLE: &str = include_str!("console/page.css");
const SCRIPT: &str = concat!(include_str!("console/page.js"), include_str!("console/keys.js"));

/// Adds the page to a server.
pub(super) fn add(server: HttpServer) -> HttpServer {
    let page = PAGE.replace("{STYLE}", STYLE).replace("{SCRIPT}", SCRIPT);
    server.page("", page, policy())
}

/// The page may run its own script and style, which the browser recognizes by their hashes, and call its node.
fn policy() -> HeaderValue {
    let hash = |text: &str| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        hash(SCRIPT),
        hash(STYLE),
    );
    HeaderValue::try_from(policy).expect("a policy consists of printable characters")
}
