//! The options of `serve` that decide how callers identify themselves.

use std::net::SocketAddr;
use std::sync::Arc;

use traitwire::http::header::AUTHORIZATION;
use traitwire::http::{Extensions, HeaderMap};
use traitwire::{ClientCertificate, Code, RpcError, RpcResult, Tls, TlsError, TlsFiles};

use super::Serve;
use super::tokens::TokenFile;
use crate::Caller;
use crate::access::exposure::Protection;
use crate::access::permissions::known_caller;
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
        let protection = Protection::new(tls, self.insecure);
        addresses.iter().try_for_each(|address| protection.check(address.ip())).map_err(|exposed| {
            Failure::usage(format_args!(
                "{exposed}: add --cert, --key and --ca (see `{} cert`), or --insecure on a network that you trust",
                program_name()
            ))
        })
    }
}

/// Which credentials a node with certificates accepts. What their owners may do is the task of its layers.
pub(super) struct AcceptedCredentials {
    pub(super) cluster: String,
    pub(super) client_auth: ClientAuth,
    pub(super) tokens: Option<Arc<TokenFile>>,
}

impl AcceptedCredentials {
    /// Fails for the request of a stranger. A token counts before a certificate, as it does for permissions.
    pub(super) fn check(&self, headers: &HeaderMap, extensions: &Extensions) -> RpcResult<()> {
        match &self.tokens {
            Some(tokens) if tokens.knows_caller(headers)? => return Ok(()),
            Some(_) => {}
            None => refuse_token(headers)?,
        }
        if self.client_auth != ClientAuth::None {
            return known_caller(extensions, &self.cluster).map(drop);
        }
        // Nodes and clients share one address, so the handshake still asks for a certificate. That of a client or an
        // admin is no substitute for a token.
        if extensions.get().is_some_and(names_only_nodes) {
            return known_caller(extensions, &self.cluster).map(drop);
        }
        let message = "a call without a token is refused, because this node runs with `--client-auth none`: see \
                       `traitwire token`";
        Err(RpcError::new(Code::Unauthenticated, with_program_name(message)))
    }
}

fn names_only_nodes(certificate: &ClientCertificate) -> bool {
    let mut callers = certificate.uris().iter().filter_map(|uri| Caller::from_uri(uri));
    callers.all(|(_, caller)| matches!(caller, Caller::Node(_)))
}

/// Refuses a token at a node that knows none. The call would have all permissions of its certificate instead.
fn refuse_token(headers: &HeaderMap) -> RpcResult<()> {
    let credentials = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    if credentials.is_some_and(|(_, secret)| secret.starts_with(token::PREFIX)) {
        let message = "this node accepts no tokens: start it with --tokens, or call it without one";
        return Err(RpcError::new(Code::Unauthenticated, message));
    }
    Ok(())
}
