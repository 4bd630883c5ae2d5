//! Traitwire turns an annotated Rust trait into an RPC service. A macro derives the server's dispatch table, a typed
//! client, a mock, and a JSON Schema for each message.
//!
//! Messages are JSON over HTTP, so anything that can send a `POST` can call a service. So can JSON-RPC clients, AI
//! assistants through the Model Context Protocol (MCP), and, with the feature `grpc`, gRPC clients. With the option
//! `replicated` and the crate `traitwire-raft`, a service keeps its state on a Raft cluster.
//!
//! ```
//! use traitwire::RpcResult;
//!
//! // The trait is the whole contract. The attribute generates `GreeterServer`, `GreeterStub` and more.
//! #[traitwire::service]
//! pub trait Greeter: Send + Sync {
//!     /// Greets somebody by name.
//!     #[rpc(read_only)]
//!     async fn greet(&self, name: String) -> RpcResult<String>;
//! }
//!
//! struct Friendly;
//!
//! #[traitwire::service]
//! impl Greeter for Friendly {
//!     async fn greet(&self, name: String) -> RpcResult<String> {
//!         Ok(format!("Hello, {name}!"))
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//!     let url = format!("http://{}", listener.local_addr()?);
//!     tokio::spawn(traitwire::serve(listener, GreeterServer::new(Friendly), std::future::pending()));
//!
//!     // The stub implements the same trait, so callers need not know that the service is remote.
//!     let greeter = GreeterStub::connect(url);
//!     assert_eq!(greeter.greet("Ada".to_owned()).await?, "Hello, Ada!");
//!     Ok(())
//! }
//! ```
//!
//! Such a program depends on `traitwire`, `tokio`, `serde` and `schemars`. While it runs, `curl -d '"Ada"'
//! URL/greet` calls the same method, and a browser shows its documentation at `URL/_schema/docs`.
//!
//! # Where to look
//!
//! | to | start at |
//! |---|---|
//! | define a service | [`macro@service`], which lists all attributes; [`RpcResult`] and [`RpcError`] |
//! | serve it | [`serve()`]; [`HttpServer`] with [`Limits`], health checks and rules for web pages |
//! | serve several services on one port | [`Services`] |
//! | call a service | the generated stub over an [`RpcClient`]; [`Retry`] and [`CoalesceLimits`] are its settings |
//! | act on every call, on either side | [`Layer`] and [`Call`] |
//! | ask about the caller in a handler | [`CallContext`] |
//! | choose what callers see of an error | [`ServiceError`], [`OrInternal`] |
//! | set a deadline or a header for one call | [`CallOptions`] |
//! | embed a server in an application | [`HttpService::router`] for axum, [`HttpService`], [`Listener`] |
//! | offer methods to assistants as MCP tools | `#[rpc(tool)]` in [`macro@service`]; the server answers at `/mcp` |
//! | replicate a service's state | the option `replicated` of [`macro@service`], and the crate `traitwire-raft` |
//! | export schemas, or check compatibility | the crate `traitwire-schema`, or the feature `cli` |
//! | serve or call gRPC | the module `grpc` of the feature `grpc` |
//! | encrypt connections | the feature `tls` |
//! | carry calls in another way | [`Transport`] |
//!
//! # What a client does by itself
//!
//! - Every call has a deadline, which travels with it. A server does not start a call whose caller has given up.
//! - Calls of methods that are `read_only` or `idempotent` are retried if the server is unavailable.
//! - An error says whether the request may have taken effect: see [`Executed`].
//! - Calls that are made at the same time share HTTP requests.
//!
//! # Testing
//!
//! [`RpcClient::in_process`] calls a server without a network. With the feature `testing`, every annotated trait has a
//! mock that answers from closures:
#![cfg_attr(feature = "testing", doc = "```")]
#![cfg_attr(not(feature = "testing"), doc = "```ignore")]
//! use traitwire::RpcResult;
//!
//! #[traitwire::service]
//! trait Clock: Send + Sync {
//!     async fn now(&self) -> RpcResult<u64>;
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let clock = ClockMock::new().on_now(|| Ok(12));
//! assert_eq!(clock.now().await, Ok(12));
//! # }
//! ```
//!
//! # Features
//!
//! A crate that only declares services needs none of them. It then depends on neither an HTTP server nor an HTTP
//! client.
//!
//! - `client`, enabled by default: calls over HTTP.
//! - `server`, enabled by default: [`HttpServer`] and [`serve()`].
//! - `documents`, enabled by default: the server answers `GET /_schema` and `rpc.discover` with the API descriptions of
//!   its services.
//! - `cli`: the commands `schema list`, `show`, `export`, `diff`, `check`, `bless` and `probe` for the services of an
//!   application.
//! - `grpc`: gRPC, gRPC-Web and Connect in binary for services with the option `grpc`, HTTP/2, gzip, and
//!   `GrpcTransport`.
//! - `metrics`: `HttpServer::metrics`, which answers `GET /metrics` for Prometheus.
//! - `tls`: `Tls`, for servers and clients with certificates of their own, and `https://` URLs. Without certificates of
//!   its own, a client trusts the system's certificate authorities (CAs).
//! - `testing`: `check_server`, which tests a server from its schemas; mocks of annotated traits; `FaultyTransport`,
//!   which loses and delays calls; and `Network`, which replaces sockets.

// Some parts serve only one of the two.
#![cfg_attr(not(all(feature = "client", feature = "server")), allow(dead_code, unused_imports))]

mod backoff;
mod base64_bytes;
mod call;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod check;
#[doc(hidden)]
pub mod cleartext;
#[cfg(feature = "cli")]
pub mod cli;
mod client;
#[doc(hidden)]
pub mod codegen;
#[doc(hidden)]
pub mod directory;
mod dispatch;
#[cfg(feature = "server")]
mod envelope;
mod error;
#[cfg(feature = "grpc")]
pub mod grpc;
mod handler;
mod headers;
mod idempotency;
mod json;
#[cfg(any(feature = "client", feature = "server"))]
mod jsonrpc;
mod layer;
pub mod log;
mod memory;
mod mount;
#[cfg(all(any(test, feature = "testing"), feature = "client", feature = "server"))]
mod network;
mod options;
#[cfg(feature = "server")]
mod persister;
mod reply_metadata;
mod retry;
mod rpc;
#[cfg(feature = "server")]
mod server;
#[cfg(any(feature = "client", feature = "server"))]
mod settings;
pub mod stream;
#[doc(hidden)]
pub mod sync;
#[doc(hidden)]
pub mod task;
#[cfg(feature = "tls")]
mod tls;
mod transport;
#[cfg(any(feature = "client", feature = "server"))]
mod websocket;

pub use async_trait::async_trait;
#[cfg(feature = "server")]
pub use axum::extract::ConnectInfo;
pub use backoff::Backoff;
pub use base64_bytes::Base64;
pub use bytes::Bytes;
pub use call::{CLIENT_ID, Call, CallContext, PEER, TIMEOUT_MS, TRACEPARENT};
#[cfg(feature = "testing")]
#[doc(inline)]
pub use check::{Check, CheckSummary, Invariants, check_server};
pub use client::{KVError, KvClient, Version};
#[doc(inline)]
pub use codegen::mock::clone_mock;
#[doc(hidden)]
pub use error::foreign::Refusal;
pub use error::{Code, Executed, OrInternal, RpcError, RpcResult, ServiceError};
#[doc(hidden)]
pub use headers::find_header;
pub use http;
pub use idempotency::{IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME, IDEMPOTENT_REPLAYED};
pub use layer::{Layer, Next};
pub use mount::Services;
#[cfg(all(any(test, feature = "testing"), feature = "client", feature = "server"))]
pub use network::{BodyChunks, Network};
pub use options::CallOptions;
#[cfg(feature = "server")]
pub use persister::Persister;
/// The library of the metrics that [`HttpServer::metrics`] takes.
#[cfg(feature = "metrics")]
pub use prometheus_client;
pub use reply_metadata::ReplyMetadata;
pub use retry::Retry;
pub use rpc::{RpcClient, RpcClientBuilder, Server};
#[cfg(feature = "metrics")]
pub use server::Reading;
#[cfg(feature = "server")]
pub use server::{
    AllowedHost, AllowedOrigin, ClientCertificate, ConnectionInfo, HttpServer, HttpService, InvalidAddress, Limits,
    Listener, Probe, RouterConfig, raise_descriptor_limit, serve,
};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use server::{HeldDescriptors, count_toward_pause, let_others_run};
pub use stream::RpcStream;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use tls::pem;
#[cfg(feature = "tls")]
pub use tls::{Tls, TlsError, TlsFiles};
#[cfg(all(feature = "server", feature = "tls"))]
pub use tls::{TlsConnection, TlsListener};
pub use traitwire_macros::{ServiceError, service};
/// Catalogues, documents and contracts of services, and the checks of them for tests.
pub use traitwire_schema as schema;
#[cfg(feature = "documents")]
pub use traitwire_schema::DocumentInfo;
pub use traitwire_schema::{
    Compat, Idempotency, MethodDescriptor, Parameters, Resume, ServiceDescriptor, StreamDescriptor, ToolOffer,
    schema_of,
};
#[cfg(feature = "grpc")]
pub use transport::GrpcTransport;
#[cfg(feature = "client")]
pub use transport::{CoalesceLimits, HttpClientSource, HttpTransport};
#[cfg(feature = "testing")]
pub use transport::{Faults, FaultyTransport};
pub use transport::{InProcessTransport, Transport};

/// The documentation of the macros, whose examples need this crate.
#[cfg(doctest)]
mod macros {
    #[doc = include_str!("../../macros/src/service.md")]
    mod service {}
    #[doc = include_str!("../../macros/src/service_error.md")]
    mod service_error {}
}
