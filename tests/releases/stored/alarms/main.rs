//! The node that `.ci/build-commit COMMIT alarms` builds with the libraries of a release. No target of today has it.

mod service;

fn main() -> std::process::ExitCode {
    service::AlarmsReplica::program(service::Clock::default).run()
}
