//! Turns on the features that the tests need of the program's dependencies, so that `cargo run` and `cargo test` share
//! one build of those. `.ci/run demo` checks that they do.
//!
//! `cargo install` and `cargo build -p traitwire-kv` leave this crate out.
