//! The store as the `state` commands show it: a map of its keys, and one of its leases.

use std::ops::Bound;

use serde::{Serialize, Serializer};
use traitwire::Version;
use traitwire_raft::reflect::{Reflect, Sorted, SortedMap, Stop, Struct, VisitEntry};

use super::KvState;

pub(super) fn show_state(state: &KvState, show: &mut dyn FnMut(&dyn Reflect)) {
    show(&Struct(&[("keys", &Sorted(Keys(state))), ("leases", &Leases(state))]));
}

struct Keys<'a>(&'a KvState);

impl SortedMap for Keys<'_> {
    fn count(&self) -> usize {
        self.0.names.len()
    }

    fn visit_from(&self, first: &str, visit: &mut VisitEntry<'_>) -> Result<(), Stop> {
        let state = self.0;
        for key in state.names.range::<str, _>((Bound::Included(first), Bound::Unbounded)) {
            visit(key, &Entry { state, key })?;
        }
        Ok(())
    }
}

/// What a key holds. It is looked up only if it is shown, because a search passes many keys.
struct Entry<'a> {
    state: &'a KvState,
    key: &'a str,
}

impl Serialize for Entry<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            value: &'a str,
            version: Version,
            revision: u64,
            lease: Option<u64>,
        }
        let lease = self.state.leases.lease_of(self.key);
        let found = self.state.store.find(self.key);
        let fields = found.map(|it| Fields { value: it.value, version: it.version, revision: it.revision, lease });
        fields.serialize(serializer)
    }
}

struct Leases<'a>(&'a KvState);

impl Serialize for Leases<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Lease {
            ttl_ms: u64,
        }
        serializer.collect_map(self.0.leases.all().map(|(id, ttl_ms, _due_ms)| (id, Lease { ttl_ms })))
    }
}
