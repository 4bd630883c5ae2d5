//! URLs of servers, checked before anything is done with them.

use std::fmt;
use std::str::FromStr;

use reqwest::Url;
use traitwire::log::{Excerpt, without_password};

const EXPECTED: &str = "write one URL, as http://HOST:PORT";

/// The URL of a server: `http://HOST[:PORT][/PATH]`, or the same with `https`.
///
/// ```
/// use traitwire_raft_client::url::ServerUrl;
///
/// assert!("http://node-1.internal:7101".parse::<ServerUrl>().is_ok());
/// let error = "ftp://node-1.internal".parse::<ServerUrl>().unwrap_err();
/// assert!(error.to_string().contains("`ftp` is not supported"), "{error}");
/// ```
#[derive(Clone, Debug)]
pub struct ServerUrl {
    text: String,
    normalized: String,
}

/// Why a text is not the URL of a server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{url}` is not a valid server URL: {problem}", url = Excerpt(&without_password(.url)))]
pub struct InvalidUrl {
    /// The text.
    pub url: String,
    /// What is wrong with it, and what to write instead.
    pub problem: String,
}

impl ServerUrl {
    /// The URL as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// Two URLs are equal if they name the same server: `http://A:80/` is `http://a`.
impl PartialEq for ServerUrl {
    fn eq(&self, other: &Self) -> bool {
        self.normalized == other.normalized
    }
}

impl Eq for ServerUrl {}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for ServerUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        match parse_strictly(text) {
            Ok(url) => Ok(Self { text: text.to_owned(), normalized: url.as_str().trim_end_matches('/').to_owned() }),
            Err(problem) => Err(InvalidUrl { url: text.to_owned(), problem }),
        }
    }
}

/// The parsed URL, or what is wrong with the text.
fn parse_strictly(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("{error}: {EXPECTED}"))?;
    // In `localhost:7101`, the parser takes the host for a scheme.
    if url.cannot_be_a_base() {
        return Err(format!("it has no scheme: {EXPECTED}"));
    }
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("the scheme `{}` is not supported: {EXPECTED}", Excerpt(url.scheme())));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err("a query or fragment is not supported".to_owned());
    }
    if url.port() == Some(0) {
        return Err("no server can be reached at port 0: write a port from 1 to 65535".to_owned());
    }
    if url.path().split([',', ';']).skip(1).any(|further| further.contains("://")) {
        return Err("it has several URLs where one is expected. Options that take a list need commas".to_owned());
    }
    check_spelling(text)?;
    Ok(url)
}

/// Refuses what [`Url::parse`] repairs in silence. The log stores a URL as it was written, and every member must be
/// able to use that text.
fn check_spelling(text: &str) -> Result<(), String> {
    if let Some(letter) = text.chars().find(|letter| letter.is_whitespace() || letter.is_control() || *letter == '\\') {
        return Err(format!("it contains {letter:?}"));
    }
    let (_scheme, rest) = text.split_once(':').unwrap_or_default();
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or_default();
    if authority.contains('@') {
        return Err("a user name or password is not supported".to_owned());
    }
    if authority.is_empty() || authority.ends_with(':') {
        return Err(format!("the host or the port is missing: {EXPECTED}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ServerUrl, String> {
        text.parse::<ServerUrl>().map_err(|error| error.to_string())
    }

    #[test]
    fn valid_urls_stay_as_they_are() {
        for text in [
            "http://127.0.0.1:7101",
            "http://[::1]:7101/",
            "HTTP://localhost",
            "http://node-1.cluster.local:1/behind/a/proxy",
            "http://a:65535",
        ] {
            assert_eq!(parse(text).unwrap().as_str(), text);
        }
    }

    #[test]
    fn invalid_urls_are_reported_with_the_url_and_the_reason() {
        for (text, reason) in [
            ("", EXPECTED),
            ("127.0.0.1:7101", EXPECTED),
            ("localhost", EXPECTED),
            ("localhost:7101", "no scheme"),
            ("http:/a:1", "is missing"),
            ("ftp://a:1", "`ftp` is not supported"),
            ("etcd://a:1", "`etcd` is not supported"),
            ("unix:///run/a", "`unix` is not supported"),
            ("://a", EXPECTED),
            ("http://", "empty host"),
            ("http://:7101", "empty host"),
            ("http:///a", "is missing"),
            ("http://a:", "port is missing"),
            ("http://a:1,http://b:1", "write one URL"),
            ("http://a:1/,http://b:1/", "several URLs"),
            ("http://a:0", "port 0"),
            ("http://a:70000", "invalid port"),
            ("http://a:-1", "invalid port"),
            ("http://a:x", "invalid port"),
            ("http://a:1/a b", "contains ' '"),
            (" http://a:1", "contains ' '"),
            ("http://a:1\n", "contains '\\n'"),
            ("http://a\\b", "contains '\\\\'"),
            ("http://u:p@a:1", "user name"),
            ("http://a:1?x", "query"),
            ("http://a:1/#x", "fragment"),
            ("http://[::1:7101", "IPv6"),
            ("http://256.0.0.1:1", "IPv4"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(reason), "{text:?}: {error}");
            assert!(
                error.starts_with(&format!("`{}` is not a valid server URL", Excerpt(&without_password(text)))),
                "{error}"
            );
        }
    }

    #[test]
    fn urls_of_the_same_server_are_equal() {
        assert_eq!(parse("http://A:80/"), parse("http://a"));
        assert_eq!(parse("http://a:7101"), parse("HTTP://a:7101/"));
        assert_ne!(parse("http://a:7101"), parse("http://a:7102"));
        assert_ne!(parse("http://a/x"), parse("http://a/y"));
    }
}
