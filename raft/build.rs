//! Writes the service index: the list of all annotated services in `src/services` and in `traitwire-raft-client`.

use std::process::ExitCode;

fn main() -> ExitCode {
    traitwire_schema::codegen::index::build("src/services.rs", "crate::services", &["traitwire_raft_client::index"])
}
