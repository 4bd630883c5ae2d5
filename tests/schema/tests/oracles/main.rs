//! Schemas and API descriptions as other implementations read them: jsonschema and protox.
//!
//! Those take long to compile, so these tests are a binary of their own: `cargo test --features gate --test oracles`.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod file_options;
mod generator;
mod openapi;
mod validator;
