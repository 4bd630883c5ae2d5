//! FROZEN: never edit. The build script of a user of e36efbb, which writes the index of `services.rs`.

use std::process::ExitCode;

fn main() -> ExitCode {
    let others = ["traitwire_raft::index"];
    traitwire_schema::codegen::index::build("tests/e36efbb/services.rs", "crate::e36efbb::services", &others)
}
