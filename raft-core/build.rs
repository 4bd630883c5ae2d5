//! Writes the service index: the static list of all annotated services in `src/services`.

use std::process::ExitCode;

fn main() -> ExitCode {
    traitwire_schema::codegen::index::build("src/services.rs", "crate::services", &[])
}
