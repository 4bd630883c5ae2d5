//! The options of `serve` that decide how callers identify themselves.

use std::net::SocketAddr;
use std::time::Duration;

use traitwire::http::HeaderMap;
use traitwire::http::header::AUTHORIZATION;
use traitwire::log::LogThrottle;
use traitwire::{Bytes, Call, ClientCertificate, Code, Layer, Next, RpcError, RpcResult, Tls, TlsError, TlsFiles};

use super::Serve;
use crate::Caller;
use crate::cli::failure::Failure;
use crate::cli::help::with_program_name;
use crate::cli::http::CertificateFiles;
use crate::cli::token;
use crate::program_name::program_name;

/// Whether clients and admins identify themselves by certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ClientAuth {
    /// Every connection needs a certificate.
    Required,
    /// A call needs a certificate or a token.
    Optional,
    /// A call needs a token. Only the certificates of nodes count.
    None,
}

impl Serve {
    /// Reads the certificates of the node. `None` if the options name none. Fails for options that do not fit together.
    pub(super) fn tls(&self) -> Result<Option<Tls>, Failure> {
        let CertificateFiles { cert, key, ca } = self.certificates.clone();
        if cert.is_some() != ca.is_some() {
            return Err(Failure::usage(with_program_name(
                "--cert, --key and --ca are needed together: see `traitwire cert`",
            )));
        }
        if cert.is_none() {
            return Ok(None);
        }
        if self.client_auth() == ClientAuth::None && self.tokens.is_none() {
            return Err(Failure::usage("--client-auth none admits clients by their tokens only: add --tokens"));
        }
        let requires_certificates = self.client_auth() == ClientAuth::Required;
        let tls = Tls::open_peer(TlsFiles { certificate: cert, key, authorities: ca, requires_certificates });
        let tls = tls.map_err(|error| self.unusable(&error))?;
        // With `--check`, these numbers are printed among the settings instead.
        if !self.check {
            tracing::info!(authorities = tls.authority_count(), revoked = tls.revoked_count(), "uses certificates");
        }
        Ok(Some(tls))
    }

    /// Adds to an error what the operator can do about it.
    fn unusable(&self, error: &TlsError) -> Failure {
        let remedy = match error {
            TlsError::Read { .. } => "name a file that this user can read",
            TlsError::Missing { path, .. } | TlsError::Unusable { path, .. } => {
                if self.certificates.ca.as_ref() == Some(path) {
                    "use the `ca.pem` that `traitwire cert ca` has written"
                } else {
                    "create a certificate and its key with `traitwire cert node`"
                }
            }
            TlsError::Thread(_) | TlsError::Incomplete(_) => return Failure::usage(error),
        };
        Failure::usage(format_args!("{error}; {}", with_program_name(remedy)))
    }

    pub(super) fn client_auth(&self) -> ClientAuth {
        let default = if self.tokens.is_some() { ClientAuth::Optional } else { ClientAuth::Required };
        self.client_auth.unwrap_or(default)
    }

    /// Refuses to serve other machines without certificates, unless `--insecure` allows that.
    pub(super) fn check_exposure(&self, addresses: &[SocketAddr], tls: Option<&Tls>) -> Result<(), Failure> {
        if tls.is_some() || self.insecure {
            return Ok(());
        }
        let Some(address) = addresses.iter().find(|address| !address.ip().is_loopback()) else { return Ok(()) };
        Err(Failure::usage(format_args!(
            "other machines can reach {address}, and anybody there could read and change everything: add --cert, --key \
             and --ca (see `{} cert`), or --insecure on a network that you trust",
            program_name()
        )))
    }
}

/// Refuses a token at a node that knows none. The call would have all permissions of its certificate instead.
pub(super) fn refuse_token(headers: &HeaderMap) -> RpcResult<()> {
    let credentials = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    if credentials.is_some_and(|(_, secret)| secret.starts_with(token::PREFIX)) {
        let message = "this node accepts no tokens: start it with --tokens, or call it without one";
        return Err(RpcError::new(Code::Unauthenticated, message).not_executed());
    }
    Ok(())
}

/// The layer for [`ClientAuth::None`]. Nodes and clients share one address, so the handshake still asks for a
/// certificate. This refuses the calls that rely on that of a client or an admin.
pub(super) struct RequireToken;

impl RequireToken {
    /// Refuses a call without an `Authorization` header, unless it may come from another node, since nodes identify
    /// themselves by certificates. The certificate of a client or an admin is no substitute for a token.
    fn check(call: &Call) -> RpcResult<()> {
        static THROTTLE: LogThrottle = LogThrottle::new(Duration::from_secs(1));
        let is_node = |certificate: &ClientCertificate| {
            let mut callers = certificate.uris().iter().filter_map(|uri| Caller::from_uri(uri));
            callers.all(|(_, caller)| matches!(caller, Caller::Node(_)))
        };
        // Other layers check the token, and that the certificate names a node of this cluster.
        if call.headers.contains_key(AUTHORIZATION) || call.extensions.get().is_some_and(is_node) {
            return Ok(());
        }
        if let Some(suppressed) = THROTTLE.permit() {
            tracing::warn!(suppressed, "refused a call without a token (--client-auth none)");
        }
        let message = "a token is needed, because this node runs with `--client-auth none`: see `traitwire token`";
        Err(RpcError::new(Code::Unauthenticated, with_program_name(message)).not_executed())
    }
}

#[traitwire::async_trait]
impl Layer for RequireToken {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        Self::check(&call)?;
        next.run(call).await
    }

    fn lists_tool(&self, call: &mut Call) -> RpcResult<bool> {
        Self::check(call).map(|()| true)
    }

    fn sees_wrapped_calls(&self) -> bool {
        false
    }
}
