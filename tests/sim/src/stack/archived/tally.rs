//! A service whose state depends on every call and on their order, in four releases.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use traitwire_raft::archive::choice::Wanted;
use traitwire_raft::archive::error::{ArchiveError, Warning};
use traitwire_raft::archive::history::{Archive, History};
use traitwire_raft::archive::moment::Moment;
use traitwire_raft::backup::{self, NewNode, Reader};
use traitwire_raft::replicated::{Machine, Replica};
use traitwire_raft::rsm::{ApplyContext, NodeConfig, OpenError};
use traitwire_raft_core::services::raft::ClusterId;

use super::model::{self, Sum};
use crate::stack::program::{Node, running};
use crate::stack::site::folder;

/// Calls with these numbers are special. All others are multiples of 10.
pub(super) const CHANGED: u64 = 1;
pub(super) const PANICS: u64 = 2;

#[traitwire::service(prefix = "tally", replicated)]
pub(super) trait Tally {
    /// Returns the revision of the call.
    fn add(&mut self, cx: &ApplyContext, number: u64) -> u64;
}

/// The type tells one binary from another.
#[derive(Default, Serialize, Deserialize)]
struct Book<const RELEASE: u8> {
    sum: Sum,
}

impl<const RELEASE: u8> Tally for Book<RELEASE> {
    fn add(&mut self, cx: &ApplyContext, number: u64) -> u64 {
        let is_other_rule =
            RELEASE == Release::Careless as u8 || (RELEASE == Release::Changed as u8 && number % 10 == CHANGED);
        self.sum = self.sum.with(number + u64::from(is_other_rule));
        if number % 10 == PANICS {
            // This prints nothing.
            std::panic::resume_unwind(Box::new("a call that panics"));
        }
        if RELEASE != Release::Careless as u8 {
            model::note_applied(cx.revision(), self.sum);
        }
        cx.revision()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Release {
    First,
    /// Another binary with the same rules.
    Harmless,
    /// It treats rare calls differently, and so passes the guard if none comes during its rollout.
    Changed,
    /// It treats all calls differently.
    Careless,
}

/// What a restore has given.
#[derive(Debug)]
pub(super) struct Restored {
    pub(super) moment: Moment,
    pub(super) sum: Sum,
    pub(super) warnings: Vec<Warning>,
}

/// Runs an expression with `$calls` as the type of the service in a release.
macro_rules! in_release {
    ($release:expr, $calls:ident => $work:expr) => {
        match $release {
            Release::First => in_release!(@ First, $calls, $work),
            Release::Harmless => in_release!(@ Harmless, $calls, $work),
            Release::Changed => in_release!(@ Changed, $calls, $work),
            Release::Careless => in_release!(@ Careless, $calls, $work),
        }
    };
    (@ $name:ident, $calls:ident, $work:expr) => {{
        type $calls = TallyCalls<Book<{ Release::$name as u8 }>>;
        $work
    }};
}

impl Release {
    pub(super) fn open(self, config: &NodeConfig) -> Result<Arc<dyn Node>, OpenError> {
        in_release!(self, Calls => Replica::<Calls>::open_machine(config, Machine::new(Book::default())).map(running))
    }

    pub(super) fn restore(self, archive: &Archive, wanted: Wanted) -> Result<Restored, ArchiveError> {
        model::unobserved(|| {
            in_release!(self, Calls => {
                let restored = archive.restore(wanted, Machine::<Calls>::new(Book::default()))?;
                let sum = restored.machine::<Machine<Calls>>().state().sum;
                Ok(Restored { moment: restored.moment(), sum, warnings: restored.warnings().to_vec() })
            })
        })
    }

    /// Restores the last moment to the folder of a node, and returns its state.
    pub(super) fn restore_node(
        self,
        archive: &Archive,
        wanted: Wanted,
        node: &NewNode,
    ) -> Result<(ClusterId, Sum), String> {
        model::unobserved(|| {
            in_release!(self, Calls => {
                let restored = archive.restore(wanted, Machine::<Calls>::new(Book::default()));
                let restored = restored.map_err(|error| error.to_string())?;
                let sum = restored.machine::<Machine<Calls>>().state().sum;
                let file = restored.into_backup();
                let mut backup = Reader::open(&file[..]).map_err(|error| error.to_string())?;
                let created = backup::restore::<Machine<Calls>>(&folder(node.id), &mut backup, node);
                Ok((created.map_err(|error| error.to_string())?.cluster_id, sum))
            })
        })
    }

    pub(super) fn replay(self, history: &History) -> Result<(), ArchiveError> {
        model::unobserved(
            || in_release!(self, Calls => history.replay_with(Machine::<Calls>::new(Book::default())).map(drop)),
        )
    }
}
