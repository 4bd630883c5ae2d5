//! Stops a server: gracefully after the first request, and at once after a second one or if it takes too long.

use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::cli::logging;
use crate::cli::signals::{Signal, Signals, TERMINATE};

/// How long a node may take to stop. It may hang, for example on disk I/O.
const STOP_TIME: Duration = Duration::from_secs(10);

/// During a hold, the node asks systemd this often not to kill it yet, and each time for this long.
const EXTEND_INTERVAL: Duration = Duration::from_secs(2);
const EXTEND_TIME: Duration = Duration::from_secs(30);

/// Waits for the request to stop, which is a signal or the completion of `closed`, and then for `spared`. It leaves a
/// task and a thread behind, which exit the process at once on a further signal, or if the stop takes longer than
/// `STOP_TIME`.
pub(super) async fn stop_requested(
    mut signals: Signals,
    closed: impl Future<Output = ()> + Send + 'static,
    spared: Option<BoxFuture<'static, ()>>,
) {
    let (request, requested) = oneshot::channel();
    tokio::spawn(async move {
        let reason = tokio::select! {
            signal = signals.next() => signal.name,
            () = closed => "standard input was closed",
        };
        if let Some(spared) = spared {
            tracing::info!(reason, "checking that the others keep the quorum");
            hold(spared, &mut signals).await;
        }
        tracing::info!(reason, "stopping");
        exit_after(STOP_TIME);
        // This fails only if the server no longer waits for the request.
        let _ = request.send(());
        exit_at_once(signals.next().await);
    });
    // The task sends before it ends.
    let _ = requested.await;
}

/// Waits for `spared`. Supervisors repeat SIGTERM by themselves, as a kubelet does when it restarts, so only another
/// signal means that somebody wants to give up the quorum.
async fn hold(mut spared: BoxFuture<'static, ()>, signals: &mut Signals) {
    let mut extensions = tokio::time::interval(EXTEND_INTERVAL);
    loop {
        tokio::select! {
            // A repeated SIGTERM that has arrived by the end of the hold still belongs to it.
            biased;
            signal = signals.next() => {
                if signal != TERMINATE {
                    exit_at_once(signal);
                }
                tracing::warn!("ignoring SIGTERM until the others keep the quorum: SIGINT ends the node at once");
            }
            () = &mut spared => return,
            _ = extensions.tick() => {
                // The node still serves, so its thread must not wait for systemd. A failure only shortens the hold.
                let message = format!("EXTEND_TIMEOUT_USEC={}\n", EXTEND_TIME.as_micros());
                let _ = tokio::task::spawn_blocking(move || notify(&message)).await;
            }
        }
    }
}

fn exit_at_once(signal: Signal) -> ! {
    tracing::warn!(reason = signal.name, "ending at once");
    logging::flush();
    std::process::exit(signal.exit_code().into());
}

/// Makes the process exit after a time, even if its tasks hang.
fn exit_after(time: Duration) {
    let exit = move || {
        std::thread::sleep(time);
        tracing::error!("the node has not stopped within {time:?}: its disk may hang");
        logging::flush();
        std::process::exit(1);
    };
    if let Err(error) = std::thread::Builder::new().name("stop-timer".to_owned()).spawn(exit) {
        tracing::warn!(%error, "cannot start the shutdown timer");
    }
}

/// Tells systemd that the node is ready.
pub(super) fn notify_ready() -> std::io::Result<()> {
    notify("READY=1\n")
}

/// Sends a message to systemd, if that has started the node (sd_notify(3)).
fn notify(message: &str) -> std::io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}
