//! A connection that speaks TLS. It ends when the certificate of its caller is no longer accepted.

use std::fmt;
use std::io::{Error, ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use super::files::{Certificates, Tls, expires};
use crate::log::LogThrottle;

/// Limits the reports about connections that were ended: one caller may have many.
static ENDED_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(1));

/// What rustls holds for a caller that does not read: one record. No budget counts it, and its default of 64 KiB would
/// let thousands of such callers take a quarter of a small node.
const UNSENT_BYTES_MAX: usize = 16 << 10;

/// A connection of a [`TlsListener`](crate::TlsListener).
///
/// When the certificate files change, or a certificate in the caller's chain expires, the next read or write verifies
/// the caller again. It fails with [`ErrorKind::PermissionDenied`] if the certificate is no longer accepted.
pub struct TlsConnection<S> {
    stream: TlsStream<S>,
    tls: Tls,
    /// The files for which the certificate of the caller was found valid.
    accepted_by: Arc<Certificates>,
    /// When the next certificate of its chain expires.
    expires: Option<UnixTime>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsConnection<S> {
    /// Fails if a certificate of the caller has expired. rustls does not check that when it resumes a session, and each
    /// resumed session can be resumed again.
    pub(super) fn new(mut stream: TlsStream<S>, tls: Tls, accepted_by: Arc<Certificates>) -> Result<Self> {
        stream.get_mut().1.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        let expires = expiries(&stream).min();
        let mut connection = Self { stream, tls, accepted_by, expires };
        connection.check()?;
        Ok(connection)
    }

    /// The caller's own certificate, if it has presented one.
    pub(super) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.stream.get_ref().1.peer_certificates()?.first()
    }

    pub(super) fn socket(&mut self) -> &mut S {
        self.stream.get_mut().0
    }

    /// Checks the certificate of the caller again if it has expired, or if the files have changed and may revoke it.
    fn check(&mut self) -> Result<()> {
        let current = self.tls.current();
        // This runs for every read and write, so the chain is verified only once for each version of the files.
        if Arc::ptr_eq(&current, &self.accepted_by) && !is_past(self.expires) {
            return Ok(());
        }
        let now = UnixTime::now();
        // A caller that has presented no certificate has none that could be refused.
        if let Some(verifier) = &current.callers
            && let Some([certificate, intermediates @ ..]) = self.stream.get_ref().1.peer_certificates()
        {
            let checked = verifier.verify_client_cert(certificate, intermediates, now);
            if let Err(error) = checked {
                let message = format!("the certificate of the caller is no longer accepted: {error}");
                if let Some(suppressed) = ENDED_LOG.permit() {
                    tracing::warn!(suppressed, "closed a connection: {message}");
                }
                return Err(Error::new(ErrorKind::PermissionDenied, message));
            }
        }
        self.accepted_by = current;
        // The chain is valid without those that have expired by now.
        self.expires = expiries(&self.stream).filter(|expires| *expires >= now).min();
        Ok(())
    }
}

/// When each certificate expires that the caller has presented: its own, and those of intermediate CAs.
fn expiries<S>(stream: &TlsStream<S>) -> impl Iterator<Item = UnixTime> {
    stream.get_ref().1.peer_certificates().into_iter().flatten().filter_map(expires)
}

fn is_past(time: Option<UnixTime>) -> bool {
    time.is_some_and(|time| time < UnixTime::now())
}

impl<S> fmt::Debug for TlsConnection<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConnection").finish_non_exhaustive()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsConnection<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        // What a caller without a valid certificate sends is not looked at.
        let checked = self.check();
        if checked.is_err() {
            buffer.set_filled(before);
        }
        Poll::Ready(checked)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsConnection<S> {
    // Writes check too: the caller of a stream may never send anything again.
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
