//! Sends the last bytes of a connection that has ended without a shutdown.
//!
//! If the socket were just closed, the system would keep them for minutes, beyond every limit. If it were reset, a slow
//! reader would lose the end of its reply. So it stays open, and counts as a connection whose caller does not read.

use std::future::poll_fn;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

use super::buffers;
use super::table::{CloseRequest, Connections, OpenConnection};

/// Keeps a socket that is about to be dropped open until it has sent all. At the `deadline`, it is reset.
pub(super) fn keep_until_sent(socket: &TcpStream, deadline: Instant, connections: &Arc<Connections>) {
    if !buffers::has_unsent(socket) {
        return;
    }
    if Instant::now() < deadline
        && let Ok(runtime) = Handle::try_current()
        && let Ok(kept) = buffers::duplicate(socket)
    {
        let open = connections.add_successor();
        open.connection.set_stalled(true);
        runtime.spawn(drain(kept, deadline, open));
    } else {
        buffers::discard_unsent(socket);
    }
}

async fn drain(socket: std::net::TcpStream, deadline: Instant, open: OpenConnection) {
    // This fails only while the runtime shuts down.
    let Ok(socket) = TcpStream::from_std(socket) else { return };
    tokio::select! {
        () = poll_fn(|context| buffers::poll_sent(&socket, context)) => {}
        () = sleep_until(deadline) => buffers::discard_unsent(&socket),
        request = open.connection.close_requested() => match request {
            CloseRequest::Abort => buffers::discard_unsent(&socket),
            // The server stops, and leaves the bytes to the system.
            CloseRequest::Graceful => {}
        },
    }
}
