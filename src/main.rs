//! The binary `traitwire`.

mod allocator;
mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::commit_on_demand();
    cli::run()
}
