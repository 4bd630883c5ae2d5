//! The loop that accepts connections.

use std::io;
use std::time::Duration;

use tokio::runtime::Handle;

use super::connection::serve_connection;
use super::sockets::descriptors;
use super::sockets::listener::{ConnectionInfo, Listener};
use super::sockets::pool::Pool;
use super::sockets::receive_buffer;
use super::sockets::refusals::{ALL_IN_USE, log_refused};
use super::sockets::socket::Socket;
use super::state::ServerState;

/// How long the server waits before it accepts again if it can neither accept a connection nor close one.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// While the process is short of memory, idle and stalled connections make room from this part of their limit on.
const SHORTAGE_PART: usize = 2;

/// The connections that a full server still accepts for its peers. They take at most this part of its descriptors.
const PEER_RESERVE: usize = 32;
const PEER_RESERVE_PART: usize = 16;

/// Accepts connections, and serves each in a task of its own. Never returns.
///
/// A full server closes idle or stalled connections to make room. If there are none, the new one gets a place in the
/// reserve for peers, or is dropped.
pub(super) async fn accept_connections<L: Listener>(listener: &L, state: &ServerState, pool: &Pool) {
    let limits = state.limits();
    // File descriptors that connections must leave to the application and to the worker threads.
    let reserved = limits.reserved_descriptors.saturating_add(pool.descriptors());
    // Pending connections, such as TLS handshakes, have file descriptors of their own. So they never take those of
    // clients or of the rest of the process.
    let pending = listener.max_pending();
    // What the limit of the process on open files leaves for established connections.
    let available = descriptors::for_connections(reserved).saturating_sub(pending).max(1);
    let peer_reserve = if state.reserves_for_peers() { PEER_RESERVE.min(available / PEER_RESERVE_PART) } else { 0 };
    let available = available - peer_reserve;
    // The files of tables come and go, so this is asked for each new connection.
    let max_connections = || limits.connections.min(descriptors::without_held(available));
    // The kernel's table of descriptors grows now, because growing it under load would stall the server.
    descriptors::preallocate(
        [pending, peer_reserve, reserved].into_iter().fold(max_connections(), usize::saturating_add),
    );
    let connections = state.connections();
    let add = || connections.add(max_connections()).or_else(|| connections.add_on_probation(peer_reserve));
    loop {
        let accepted = accept(listener, state).await;
        // No budget counts what each connection takes anyway. Nobody is refused for that, or peers could be locked out.
        if connections.len() > limits.connections / SHORTAGE_PART && state.is_short_of_memory() {
            connections.make_room();
        }
        match accepted {
            Ok((socket, info)) => match add() {
                Some(open) => {
                    let size = receive_buffer::size_for(limits.connection_bytes, connections.len());
                    let socket = Socket::new::<L>(socket, &open, limits.write_timeout, size);
                    if let Some(worker) = pool.pick_worker() {
                        // The socket was accepted on this runtime, and must register with the worker's.
                        open.connection.note_move();
                        // It gets the handle of this runtime, to which the WebSocket of a peer returns.
                        worker.serve(serve_connection(socket, info, open, state.clone(), Some(Handle::current())));
                    } else {
                        tokio::spawn(serve_connection(socket, info, open, state.clone(), None));
                    }
                }
                None => log_refused(ALL_IN_USE),
            },
            // The peer has gone already or is refused, or the process has no file descriptors left. The next may do
            // better.
            Err(error) => {
                log_refused(&error.to_string());
                let has_made_room = is_out_of_descriptors(&error) && connections.make_room();
                if !has_made_room {
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        // A thread that a handler blocks closes nothing, and must not lock out the peers.
        let _ = tokio::time::timeout(ACCEPT_PAUSE, connections.until_evicted_are_closed()).await;
        // Open connections are served between any two new ones, so that a flood does not get ahead of them.
        tokio::task::yield_now().await;
    }
}

/// The next connection. It fails if the server must not answer at the address that the caller has connected to.
async fn accept<L: Listener>(listener: &L, state: &ServerState) -> io::Result<(L::Connection, ConnectionInfo)> {
    let (socket, info) = listener.accept().await?;
    state.check_address(info.local_address).map_err(io::Error::other)?;
    Ok((socket, info))
}

/// Whether the process or the system has no file descriptors left.
fn is_out_of_descriptors(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(EMFILE | ENFILE))
}
