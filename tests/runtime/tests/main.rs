//! The tests of the runtime, in one program: what they share is compiled and linked once.
#![allow(clippy::unwrap_used)]

mod common;
#[path = "common/way.rs"]
mod way;

mod application;
mod arguments_test;
mod chains;
mod cleartext_test;
mod client_test;
mod context_test;
mod farewell_test;
mod grpc;
mod http_test;
mod limits_test;
mod mcp_test;
mod meaning_test;
mod memory_test;
mod messages_test;
mod persister_test;
mod schema_fit_test;
#[cfg(target_os = "linux")]
mod socket_buffers_test;
mod spread_test;
mod start_test;
mod stream_test;
mod stub_batches_test;
mod tls_test;
mod turns_test;
mod websocket_test;
