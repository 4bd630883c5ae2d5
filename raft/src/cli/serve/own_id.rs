//! The id of a new node that has no `--id`, so that all nodes can start with the same command.

use reqwest::Url;
use traitwire::log::Excerpt;

use crate::url::ServerUrl;

/// The name of this machine or container.
pub(super) fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME")).ok()?;
    Some(name.trim().to_ascii_lowercase())
}

/// The id of the only peer with this host name and with the port of `listen`. Either name may lack the domain: `shop-1`
/// fits `shop-1.example.com`. If no peer has that port, as when a container publishes it under another number, the name
/// alone decides. `None` if no peer fits, or several do.
///
/// Fails for a host that is numbered like the peers and is none of them, such as an extra pod `shop-3` beside `shop-0`
/// to `shop-2`. By default it would claim to be node 1.
pub(super) fn among_peers<'a>(
    host: &str,
    listen: &str,
    peers: impl Iterator<Item = &'a (u64, ServerUrl)>,
) -> Result<Option<u64>, String> {
    let peers: Vec<_> = peers.filter_map(|(id, url)| Some((*id, Url::parse(url.as_str()).ok()?))).collect();
    // A sibling has this host's name with another number, so it is never this host.
    let all_are_siblings = peers.iter().all(|(_, url)| url.domain().is_some_and(|name| is_sibling(host, name)));
    if !peers.is_empty() && all_are_siblings {
        let host = Excerpt(host);
        return Err(format!("--peers has no entry for this host, `{host}`: add one, or name the node with --id"));
    }
    let port = listen.rsplit(':').next().and_then(|port| port.parse().ok());
    let has_own_port = |url: &Url| url.port_or_known_default() == port;
    let has_own_name = |url: &Url| url.domain().is_some_and(|name| abbreviates(host, name) || abbreviates(name, host));
    let is_port_mapped = !peers.iter().any(|(_, url)| has_own_port(url));
    let fitting: Vec<_> =
        peers.iter().filter(|(_, url)| has_own_name(url) && (is_port_mapped || has_own_port(url))).collect();
    match fitting[..] {
        [(id, _)] => Ok(Some(*id)),
        _ => Ok(None),
    }
}

/// Whether two hosts differ in their number only, as `shop-1` and `shop-2.example.com` do.
fn is_sibling(host: &str, other: &str) -> bool {
    stem(host).is_some() && stem(host) == stem(other) && first_label(host) != first_label(other)
}

/// Whether `short` is `long`, or its first labels.
fn abbreviates(short: &str, long: &str) -> bool {
    long.strip_prefix(short).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn first_label(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

/// The `shop` of `shop-2.example.com`. `None` if the first label does not end with a number.
fn stem(name: &str) -> Option<&str> {
    let (stem, number) = first_label(name).rsplit_once('-')?;
    number.parse::<u64>().is_ok().then_some(stem)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(host: &str, peers: &str) -> Result<Option<u64>, String> {
        let urls = peers.split_whitespace().map(|peer| format!("http://{peer}").parse::<ServerUrl>().unwrap());
        let peers: Vec<(u64, ServerUrl)> = (1..).zip(urls).collect();
        among_peers(host, "[::]:7101", peers.iter())
    }

    #[test]
    fn the_host_and_the_port_select_a_peer() {
        for (host, peers, expected) in [
            ("shop-1", "shop-10.peers:7101 SHOP-1.peers:7101", Some(2)),
            ("b.example.com", "a:7101 b:7101", Some(2)),
            ("db.west", "db.east:7101 db.west:7101", Some(2)),
            ("a", "a:7100 a:7101", Some(2)),
            ("b", "a:8000 b:8000", Some(2)),
            ("db", "db.east:7101 db.west:7101", None),
            ("a", "127.0.0.1:7101 a:7102", None),
            ("10", "a:7101 10.0.0.2:7101", None),
            ("laptop-3", "shop-0:7101 shop-1:7101", None),
            ("shop-0.lan", "shop-0.example.com:7101 shop-1.example.com:7101", None),
            ("shop-0", "", None),
        ] {
            assert_eq!(id(host, peers), Ok(expected), "{host} among {peers}");
        }
    }

    #[test]
    fn an_extra_pod_does_not_become_node_1() {
        let error = id("shop-2", "shop-0.peers:7101 shop-1.peers:7101").unwrap_err();
        assert!(error.contains("no entry for this host, `shop-2`"), "{error}");
    }
}
