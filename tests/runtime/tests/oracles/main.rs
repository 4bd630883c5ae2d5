//! The transcoder and the reflection of gRPC, compared with protox and prost-reflect.
//!
//! Those take long to compile, so these tests are a binary of their own: `cargo test --features gate --test oracles`.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;
#[expect(dead_code, reason = "these tests only describe its service")]
#[path = "../grpc/lab.rs"]
mod lab;

mod codec;
mod oracle;
mod reflection;
mod shapes;
