//! Writes the service index: the list of all annotated services in `src/services`, and in the crates below this one.

use std::process::ExitCode;

fn main() -> ExitCode {
    let others = ["traitwire_raft_core::index", "traitwire_raft_client::index"];
    traitwire_schema::codegen::index::build("src/services.rs", "crate::services", &others)
}
