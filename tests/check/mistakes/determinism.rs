//! Services whose nodes would disagree.

use std::collections::{BTreeMap, HashSet};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use traitwire_raft::rsm::ApplyContext;

use crate::finds;

#[traitwire::service(prefix = "pool", replicated)]
trait Pool {
    fn join(&mut self, worker: String) -> HashSet<String>;
    fn assign(&mut self) -> Option<String>;
    fn idle(&self) -> Option<Vec<HashSet<String>>>;
}

#[derive(Default, Serialize, Deserialize)]
struct Workers<const HAS_MISTAKE: bool>(HashSet<String>);

impl<const HAS_MISTAKE: bool> Pool for Workers<HAS_MISTAKE> {
    fn join(&mut self, worker: String) -> HashSet<String> {
        self.0.insert(worker);
        self.0.clone()
    }

    fn assign(&mut self) -> Option<String> {
        let worker = if HAS_MISTAKE { self.0.iter().next() } else { self.0.iter().min() };
        let worker = worker?.clone();
        self.0.take(&worker)
    }

    fn idle(&self) -> Option<Vec<HashSet<String>>> {
        Some(vec![self.0.clone()])
    }
}

finds!(the_first_of_a_hash_set, PoolCalls, Workers, ["on every node", "pool.assign"]);

#[traitwire::service(prefix = "tickets", replicated)]
trait Tickets {
    fn open(&mut self, title: String);
    fn close(&mut self, cx: &ApplyContext, title: String);
}

#[derive(Default, Serialize, Deserialize)]
struct Desk<const HAS_MISTAKE: bool> {
    closed_at: BTreeMap<String, Option<u64>>,
}

impl<const HAS_MISTAKE: bool> Tickets for Desk<HAS_MISTAKE> {
    fn open(&mut self, title: String) {
        self.closed_at.insert(title, None);
    }

    fn close(&mut self, cx: &ApplyContext, title: String) {
        let now = if HAS_MISTAKE { SystemTime::now() } else { cx.wall_time() };
        if let Some(closed_at) = self.closed_at.get_mut(&title) {
            *closed_at = Some(now.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs());
        }
    }
}

finds!(the_system_time_in_seconds, TicketsCalls, Desk, ["on every node", "`state.closed_at[..]`"]);
