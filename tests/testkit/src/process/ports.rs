//! Ports on the loopback address for tests that run at the same time.

use std::io;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

/// The ports that [`free_ports`] hands out. Linux assigns those from 32,768 on by itself, to any connection.
const PORTS: Range<u16> = 20_000..32_000;

/// Returns the first of `count` consecutive free ports, below those that the system assigns by itself.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    // The ports are handed out in turn: a node that is down for a moment must not lose its port to another test.
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let mut next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    // The range only bounds the number of attempts.
    for _ in PORTS {
        // The random start keeps test binaries that run at the same time apart.
        let mut first = next.unwrap_or_else(|| fastrand::u16(PORTS));
        if first + count > PORTS.end {
            first = PORTS.start;
        }
        let end = first + count;
        *next = Some(end);
        if (first..end).all(|port| probe(port).is_ok()) {
            return first;
        }
    }
    panic!("there are no {count} free ports in {PORTS:?}");
}

/// Succeeds if a server could listen on this port.
///
/// This only binds. A listener would not do, even for a moment: a child that another test is starting has a copy of
/// each socket until it executes its binary. So a listener that was dropped can still accept connections, and still
/// holds its port.
fn probe(port: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())
}

/// A new URL that refuses connections. Its port stays bound until this process exits, so no other test gets it.
///
/// # Panics
/// If the system has no free port.
#[must_use]
pub fn refusing_url() -> String {
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    // Otherwise a server could bind the same port, since nothing listens on it.
    socket.set_reuseaddr(false).expect("a new socket accepts options");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
    let address = socket.local_addr().expect("a bound socket has an address");
    std::mem::forget(socket);
    format!("http://{address}")
}
