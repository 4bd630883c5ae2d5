//! The archiver: keeps an archive of a running cluster. `docs/internals/archive.md` has the design.
//!
//! Its loops share one thread, and give long work on files to others.
//!
//! | file | its job |
//! |---|---|
//! | `shared`, `followed`, `unsaved` | what the loops know |
//! | `nodes`, `sources` | ask each node where it is, and rank them |
//! | `receive` | saves the log |
//! | `stock`, `backups` | read the files back, and take a backup when they need one |
//! | `report` | tells the nodes what is proven |
//! | `tidy` | prunes and merges |
//! | `stop` | proves that the archive has the last calls |

mod backups;
mod followed;
mod nodes;
mod receive;
mod report;
mod shared;
mod sources;
mod stock;
mod stop;
mod tidy;
mod trouble;
mod unsaved;

pub use self::nodes::Connector;
use self::shared::Archiver;
pub use self::shared::Settings;
pub use self::trouble::{Lack, Trouble};

/// Runs until `signal` returns, and then until the archive can restore all calls up to that time. A second signal ends
/// that wait.
///
/// # Errors
/// If the nodes refuse the first call, or if it is not proven that the archive has the last calls.
pub async fn follow(settings: Settings, connector: &dyn Connector, signal: impl AsyncFnMut()) -> Result<(), Trouble> {
    let archiver = Archiver::new(settings, connector);
    tokio::select! {
        biased;
        stopped = archiver.stop_after(signal) => stopped,
        never = archiver.nodes.watch() => match never {},
        refusal = archiver.save_log() => Err(refusal),
        never = archiver.take_backups() => match never {},
        never = archiver.keep_reporting() => match never {},
        never = archiver.keep_tidy() => match never {},
    }
}
