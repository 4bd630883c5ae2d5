//! The URL at which the other nodes reach this one, and the settings that keep them from doing so.

use std::net::{IpAddr, SocketAddr};

use reqwest::Url;
use traitwire::Tls;
use traitwire::log::Excerpt;

use super::{Serve, socket};
use crate::cli::failure::Failure;
use crate::program_name::program_name;
use crate::rsm::NodeConfig;

impl Serve {
    /// The URL of this node according to `--listen`, which has resolved to `address`. If `--listen` has a host name, as
    /// in `db1:7101`, the URL has that name and the port of `address`. Otherwise it has the IP address.
    ///
    /// `None` for an address such as `0.0.0.0`, which does not say how to reach this machine.
    pub(super) fn own_url(&self, address: SocketAddr, tls: Option<&Tls>) -> Option<String> {
        if address.ip().is_unspecified() {
            return None;
        }
        let Some(name) = self.listen_name() else { return Some(socket::url(address, tls)) };
        // With a certificate for the address alone, only that URL works.
        let ip = address.ip().to_string();
        if tls.is_some_and(|tls| !tls.is_valid_for(name) && tls.is_valid_for(&ip)) {
            return Some(socket::url(address, tls));
        }
        Some(socket::url(format!("{name}:{}", address.port()), tls))
    }

    /// The host of --listen, unless it is an IP address.
    fn listen_name(&self) -> Option<&str> {
        let (host, _) = self.listen.rsplit_once(':')?;
        if ip_of(host).is_some() { None } else { Some(host) }
    }

    /// The host at which the other nodes call this one: that of its entry in `--peers`, or else the host name that was
    /// typed in `--listen`, such as `db1` in `db1:7101`. `None` if the settings do not reveal it. `addresses` are what
    /// `--listen` has resolved to.
    pub(super) fn own_host(&self, config: &NodeConfig, addresses: &[SocketAddr], tls: Option<&Tls>) -> Option<String> {
        if let Some(url) = config.peers.get(&config.id) {
            return host_of(url);
        }
        // `own_url` reads the host name from `--listen` itself. It falls back on the IP address if there is no name, or
        // if the certificate is valid only for the address.
        let url = self.own_url(*addresses.first()?, tls)?;
        // An IP address says little: the node may be called by any name for it.
        host_of(&url).filter(|host| ip_of(host).is_none())
    }

    /// Warns if the other nodes cannot call this one. With --check, a certificate without its host is an error.
    pub(super) fn check_own_url(
        &self,
        config: &NodeConfig,
        addresses: &[SocketAddr],
        tls: Option<&Tls>,
    ) -> Result<(), Failure> {
        let id = config.id;
        let Some(host) = self.own_host(config, addresses, tls) else { return Ok(()) };
        let has_remote_peers = config.peers.values().filter_map(|url| host_of(url)).any(|host| !is_local(&host));
        // A local host is one such as `localhost`, which each machine takes for itself.
        if has_remote_peers && is_local(&host) {
            tracing::warn!("--peers: other machines cannot reach node {id} at {host}: name this machine there");
        } else if has_remote_peers && addresses.iter().all(|address| address.ip().is_loopback()) {
            tracing::warn!("--listen: other machines cannot reach {}, a loopback address", Excerpt(&self.listen));
        }
        if tls.is_none_or(|tls| tls.is_valid_for(&host)) {
            return Ok(());
        }
        let host = Excerpt(host.trim_matches(['[', ']']));
        let program = program_name();
        let mistake = format!(
            "--cert: the certificate is not valid for {host}, so other nodes cannot call this one there; create it \
             with `{program} cert node {id} --host {host}`"
        );
        if self.check {
            return Err(Failure::usage(mistake));
        }
        // The node starts, since it takes a new certificate into use while it runs.
        tracing::warn!("{mistake}");
        Ok(())
    }
}

fn host_of(url: &str) -> Option<String> {
    Some(Url::parse(url).ok()?.host_str()?.to_owned())
}

fn ip_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether each machine takes this host for itself.
fn is_local(host: &str) -> bool {
    match ip_of(host) {
        Some(ip) => ip.is_loopback() || ip.is_unspecified(),
        None => host == "localhost",
    }
}
