//! Services whose state does not survive a restart.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use traitwire_raft::table::Table;

use crate::finds;

#[traitwire::service(prefix = "members", replicated)]
trait Members {
    fn join(&mut self, email: String) -> bool;
}

#[derive(Default, Serialize, Deserialize)]
struct Club<const HAS_MISTAKE: bool> {
    emails: Vec<String>,
    #[serde(skip)]
    index: BTreeSet<String>,
}

impl<const HAS_MISTAKE: bool> Members for Club<HAS_MISTAKE> {
    fn join(&mut self, email: String) -> bool {
        if self.index.is_empty() && !HAS_MISTAKE {
            self.index.extend(self.emails.iter().cloned());
        }
        let is_new = self.index.insert(email.clone());
        if is_new {
            self.emails.push(email);
        }
        is_new
    }
}

finds!(an_index_is_not_saved, MembersCalls, Club, ["restored from a snapshot", "the last step returns true"]);

#[traitwire::service(prefix = "notes", replicated)]
trait Notes {
    fn write(&mut self, number: u32, tags: Vec<String>);
}

#[derive(Serialize, Deserialize)]
struct Note {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct InTable<const HAS_MISTAKE: bool>(Table<u32, Note>);

impl<const HAS_MISTAKE: bool> Notes for InTable<HAS_MISTAKE> {
    fn write(&mut self, number: u32, tags: Vec<String>) {
        if HAS_MISTAKE || !tags.is_empty() {
            self.0.insert(number, Note { tags });
        }
    }
}

finds!(a_row_cannot_be_read, NotesCalls, InTable, ["could not be read back", r#""tags":[]"#]);

#[derive(Default, Serialize, Deserialize)]
struct InMap<const HAS_MISTAKE: bool>(BTreeMap<u32, Note>);

impl<const HAS_MISTAKE: bool> Notes for InMap<HAS_MISTAKE> {
    fn write(&mut self, number: u32, tags: Vec<String>) {
        if HAS_MISTAKE || !tags.is_empty() {
            self.0.insert(number, Note { tags });
        }
    }
}

finds!(a_snapshot_cannot_be_read, NotesCalls, InMap, ["The snapshot cannot be read", "missing field `tags`"]);

#[traitwire::service(prefix = "plans", replicated)]
trait Plans {
    /// Without a limit, there is none.
    fn set_limit(&mut self, limit: Option<u32>);
}

#[derive(Serialize, Deserialize)]
struct Plan<const HAS_MISTAKE: bool> {
    #[serde(default = "usual_limit::<HAS_MISTAKE>", skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
}

impl<const HAS_MISTAKE: bool> Default for Plan<HAS_MISTAKE> {
    fn default() -> Self {
        Self { limit: Some(100) }
    }
}

fn usual_limit<const HAS_MISTAKE: bool>() -> Option<u32> {
    HAS_MISTAKE.then_some(100)
}

impl<const HAS_MISTAKE: bool> Plans for Plan<HAS_MISTAKE> {
    fn set_limit(&mut self, limit: Option<u32>) {
        self.limit = limit;
    }
}

finds!(a_skipped_field_returns_as_its_default, PlansCalls, Plan, ["restored now differs in `state.limit`"]);
