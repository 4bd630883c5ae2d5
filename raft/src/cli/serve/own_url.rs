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
    /// The URL that follows from --listen, with its host name as it was typed. `None` for all addresses.
    pub(super) fn own_url(&self, address: SocketAddr, tls: Option<&Tls>) -> Option<String> {
        let ip = address.ip().to_string();
        // With a certificate for the address alone, only that URL works.
        let is_usable = |name: &&str| tls.is_none_or(|tls| tls.is_valid_for(name) || !tls.is_valid_for(&ip));
        let name = self.listen.rsplit_once(':').map(|(host, _)| host).filter(|host| ip_of(host).is_none());
        let authority = name.filter(is_usable).map_or(address.to_string(), |name| format!("{name}:{}", address.port()));
        (!address.ip().is_unspecified()).then(|| socket::url(authority, tls.is_some()))
    }

    /// Warns if the other nodes cannot call this one. With --check, a certificate without its host is an error.
    pub(super) fn check_own_url(
        &self,
        config: &NodeConfig,
        addresses: &[SocketAddr],
        tls: Option<&Tls>,
    ) -> Result<(), Failure> {
        // An IP address in --listen says little: the node may be called by any name for it.
        let listened = || host_of(&self.own_url(*addresses.first()?, tls)?).filter(|host| ip_of(host).is_none());
        let id = config.id;
        let Some(host) = config.peers.get(&id).map_or_else(listened, |url| host_of(url)) else { return Ok(()) };
        let has_remote_peers = config.peers.values().filter_map(|url| host_of(url)).any(|host| !is_local(&host));
        if has_remote_peers && is_local(&host) {
            tracing::warn!("--peers: other machines cannot reach node {id} at {host}: name this machine there");
        } else if has_remote_peers && addresses.iter().all(|address| address.ip().is_loopback()) {
            tracing::warn!("--listen: other machines cannot reach {}, a loopback address", Excerpt(&self.listen));
        }
        if tls.is_none_or(|tls| tls.is_valid_for(&host)) {
            return Ok(());
        }
        let (host, program) = (Excerpt(host.trim_matches(['[', ']'])), program_name());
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
    ip_of(host).map_or(host == "localhost", |ip| ip.is_loopback() || ip.is_unspecified())
}
