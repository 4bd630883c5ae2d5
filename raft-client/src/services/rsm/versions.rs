//! The versions of the services of a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The versions that a node works by, and those that its program can run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct VersionsReply {
    /// One for each replicated service, after `rsm`, which stands for everything below them.
    pub versions: Vec<VersionInfo>,
    /// Whether this node keeps the cluster from raising its versions.
    pub holds_version: bool,
    /// The release of the node's binary, for people.
    pub release: String,
    /// The methods that have timers. The next release must be able to run them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timers: Vec<TimerCount>,
}

impl VersionsReply {
    #[doc(hidden)]
    pub fn new(versions: Vec<VersionInfo>, holds_version: bool, release: String, timers: Vec<TimerCount>) -> Self {
        Self { versions, holds_version, release, timers }
    }
}

/// The timers or the tasks of one method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TimerCount {
    /// The name of the method.
    pub method: String,
    /// How many wait for their time.
    pub pending: u64,
    /// How many have failed. They run again after `rsm.retry_timers`, and timers also after a version rises.
    pub failed: u64,
    /// How many of the pending ones are due, and wait because their method is paused. Left out if none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub paused: u64,
    /// Whether the method is a task. Left out if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_task: bool,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl TimerCount {
    #[doc(hidden)]
    pub fn new(method: String, pending: u64, failed: u64) -> Self {
        Self { method, pending, failed, paused: 0, is_task: false }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_paused(self, paused: u64) -> Self {
        Self { paused, ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn of_tasks(self) -> Self {
        Self { is_task: true, ..self }
    }

    /// What it counts: `timers` or `tasks`.
    #[doc(hidden)]
    pub fn kind(&self) -> &'static str {
        if self.is_task { "tasks" } else { "timers" }
    }

    /// Such as `7 pending, 0 failed`.
    #[doc(hidden)]
    pub fn describe(&self) -> String {
        let Self { pending, failed, paused, .. } = self;
        if *paused == 0 {
            return format!("{pending} pending, {failed} failed");
        }
        format!("{pending} pending ({paused} due and paused), {failed} failed")
    }
}

/// The versions of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct VersionInfo {
    /// The prefix of the service, or the name of its trait.
    pub name: String,
    /// The version by which commands run, as far as the node has applied the log.
    pub version: u32,
    /// The oldest version whose rules the program has.
    pub oldest: u32,
    /// The version of the program.
    pub newest: u32,
}

impl VersionInfo {
    #[doc(hidden)]
    pub fn new(name: String, version: u32, oldest: u32, newest: u32) -> Self {
        Self { name, version, oldest, newest }
    }
}
