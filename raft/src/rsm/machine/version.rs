//! The versions in a log.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::rsm::legacy::rules::{ReplayRules, is_legacy};

/// The name of Traitwire's own version, which covers everything below the services: entries, snapshots, sessions,
/// limits and memberships.
pub const MACHINERY: &str = "rsm";

/// The version of `rsm` of a new cluster. A rule that changes a result or a stored format needs the next one, and
/// applies only once the log has that, or old and new nodes would disagree.
pub(crate) const NEWEST_RSM: u32 = 7;

/// Each table of an initial state has a version too, such as `table:jobs.open`: 1 as a map, and 2 on disk.
pub(crate) const TABLE: &str = "table:";

/// Whether the name of a version is that of a service, and not Traitwire's own or that of a table.
pub(crate) fn is_service(name: &str) -> bool {
    name != MACHINERY && !name.starts_with(TABLE)
}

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

    /// Whether everything has version 1, as in a log that has not begun, or one of the first release.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether Traitwire's own version is one under which nothing is written any more.
    pub(crate) fn is_legacy(&self) -> bool {
        is_legacy(self.get(MACHINERY))
    }

    /// The rules by which the next entry runs.
    pub(crate) fn rules(&self) -> &'static ReplayRules {
        ReplayRules::of(self.get(MACHINERY))
    }
}
