//! Writes the service index: the static list of all annotated services in `src/services` and in `traitwire-raft`. It
//! generates no stubs (the macro does) and no schemas (the types do not exist yet).

use std::process::ExitCode;

fn main() -> ExitCode {
    traitwire_schema::codegen::index::build("src/services.rs", "crate::services", &["traitwire_raft::index"])
}
