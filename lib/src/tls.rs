//! TLS for servers and clients, with certificates from files that can be replaced while the application runs.

#[cfg(feature = "client")]
mod client;
#[cfg(feature = "server")]
mod connection;
mod files;
#[cfg(feature = "server")]
mod handshake;
#[cfg(feature = "server")]
mod listener;
pub mod pem;

#[cfg(feature = "client")]
pub(crate) use client::client_config;
#[cfg(feature = "server")]
pub use connection::TlsConnection;
pub use files::{Tls, TlsError, TlsFiles};
#[cfg(feature = "server")]
pub use listener::TlsListener;
