//! The versions of the services in a log.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The name of Traitwire's own version, which covers everything below the services: entries, snapshots, sessions,
/// limits and memberships.
pub const MACHINERY: &str = "rsm";

/// Each table of an initial state has a version too, such as `table:jobs.open`: 1 as a map, and 2 on disk.
pub(crate) const TABLE: &str = "table:";

/// The version of each service, by its name. It is a part of the replicated state, and 1 for a name that is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, u32>", into = "BTreeMap<String, u32>")]
pub(crate) struct Versions(Arc<BTreeMap<String, u32>>);

impl From<BTreeMap<String, u32>> for Versions {
    fn from(mut versions: BTreeMap<String, u32>) -> Self {
        versions.retain(|_, version| *version != 1);
        Self(Arc::new(versions))
    }
}

impl From<Versions> for BTreeMap<String, u32> {
    fn from(versions: Versions) -> Self {
        Arc::unwrap_or_clone(versions.0)
    }
}

impl Versions {
    pub(crate) fn get(&self, name: &str) -> u32 {
        self.0.get(name).copied().unwrap_or(1)
    }

    /// The services whose version is above 1.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, u32)> {
        self.0.iter().map(|(name, version)| (name.as_str(), *version))
    }

    pub(crate) fn set(&mut self, name: &str, version: u32) {
        Arc::make_mut(&mut self.0).insert(name.to_owned(), version);
    }

    /// Whether everything has version 1.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the nodes compare their replies and states, and void commands that panic.
    pub(crate) fn has_checks(&self) -> bool {
        self.get(MACHINERY) >= 2
    }

    /// Whether entries may have callers and dates or run timers, and snapshots may hold events.
    pub(crate) fn has_effects(&self) -> bool {
        self.get(MACHINERY) >= 3
    }

    /// Whether snapshots name their parts, replies expire, panics count by caller, and timers hold back the time of
    /// commands, may have dates, and are kept if they fail. Snapshots may have tables and idempotency keys.
    pub(crate) fn has_format_4(&self) -> bool {
        self.get(MACHINERY) >= 4
    }
}
