//! Turns on the features that the tests need of our crates and their dependencies, so that `cargo run` and `cargo test`
//! share one build of them. `.ci/run demo` checks that they do.
//!
//! `cargo install` and `cargo build -p traitwire-kv` leave this crate out.
