//! The address at which a node listens.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpSocket, lookup_host};
use tokio::time::timeout;
use traitwire::Tls;

use crate::cli::failure::Failure;

/// How long the resolution of the name in `--listen` may take.
const RESOLVE_TIME: Duration = Duration::from_secs(10);

/// The addresses that HOST:PORT stands for, of which there is at least one.
pub(super) async fn resolve(name: &str) -> Result<Vec<SocketAddr>, Failure> {
    let cannot = |error: &dyn std::fmt::Display| Failure::new(format!("cannot listen on {name}: {error}"));
    let resolved = timeout(RESOLVE_TIME, lookup_host(name)).await;
    let addresses = resolved.map_err(|_| cannot(&"its name was not resolved in time"))?;
    let addresses: Vec<_> = addresses.map_err(|error| cannot(&error))?.collect();
    if addresses.is_empty() { Err(cannot(&"its name has no address")) } else { Ok(addresses) }
}

/// A socket with the first of the addresses that is free.
pub(super) fn bind(name: &str, addresses: &[SocketAddr]) -> Result<TcpSocket, Failure> {
    let mut failed = None;
    for address in addresses {
        match bound(*address) {
            Ok(socket) => return Ok(socket),
            Err(error) => failed = Some(error),
        }
    }
    let reason = failed.map_or_else(|| "there is no address".to_owned(), |error| error.to_string());
    Err(Failure::new(format!("cannot listen on {name}: {reason}")))
}

pub(super) fn url(address: impl std::fmt::Display, tls: Option<&Tls>) -> String {
    let scheme = if tls.is_some() { "https" } else { "http" };
    format!("{scheme}://{address}")
}

fn bound(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Without this, connections of an earlier process that are still closing would block the port.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}
