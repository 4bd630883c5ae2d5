//! The node that `.ci/build-commit COMMIT errands` builds with the libraries of a release. No target of today has it.

mod service;

use std::process::ExitCode;

use traitwire_raft::cli::{Failure, setting};

use self::service::{Diary, ErrandsReplica, Worker};

fn worker() -> Result<Worker, Failure> {
    match setting("worker") {
        Some("unreliable") => Ok(Worker::Unreliable),
        Some("silent") => Ok(Worker::Silent),
        Some("reliable") => Ok(Worker::Reliable),
        _ => Err(Failure::usage("name the worker with --worker")),
    }
}

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("history") {
        service::assert_history_holds("errands-history".as_ref());
        return ExitCode::SUCCESS;
    }
    ErrandsReplica::program(Diary::default).setting("worker", "unreliable, silent or reliable").tasks(worker).run()
}
