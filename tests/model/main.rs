//! A node for tests of bounds. The sizes of a command and of its reply, rows, events and timers vary independently.
//!
//! `cargo build --release --example model` builds it alone.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_raft::table::Table;

/// Commands that cause as much as their arguments say.
#[traitwire::service(prefix = "model", replicated, events = String)]
trait Model {
    /// Does the work, and notes its `id`.
    fn work(&mut self, cx: &ModelContext, id: u64, work: Work) -> String;

    /// The same, with a mark that the work need not deserve.
    #[rpc(frees_space)]
    fn marked_work(&mut self, cx: &ModelContext, id: u64, work: Work) -> String;

    /// Removes the rows from `first_row` on, and returns how many of them existed.
    #[rpc(frees_space)]
    fn remove(&mut self, first_row: u64, rows: u64) -> u64;

    /// Cancels the first `timers` timers of the work with this `id`.
    #[rpc(frees_space)]
    fn cancel(&mut self, cx: &ModelContext, id: u64, timers: u64);

    /// Counts a timer that is due.
    #[rpc(timer)]
    fn fire(&mut self, padding: String);

    /// What has taken effect.
    fn effects(&self) -> Effects;

    /// The id of the work that has written this row last.
    fn writer(&self, row: u64) -> Option<u64>;
}

/// What one command causes. Each field is zero or empty by default.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Work {
    /// Only makes the command larger.
    padding: String,
    reply_bytes: usize,
    /// Rows that exist are rewritten, and the others are added.
    first_row: u64,
    rows: u64,
    row_bytes: usize,
    has_unreadable_rows: bool,
    events: u64,
    event_bytes: usize,
    timers: u64,
    timer_bytes: usize,
    timer_delay_ms: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Effects {
    /// The id of each work that has run, in the order of the log.
    ids: Vec<u64>,
    rows: usize,
    fired_timers: u64,
}

#[derive(Serialize, Deserialize)]
struct Row {
    writer: u64,
    padding: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    flaw: Option<Unreadable>,
}

/// serde writes this without its field, and then misses that.
#[derive(Default, Serialize, Deserialize)]
struct Unreadable {
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    ids: Vec<u64>,
    rows: Table<u64, Row>,
    fired_timers: u64,
}

impl Model for State {
    fn work(&mut self, cx: &ModelContext, id: u64, work: Work) -> String {
        self.ids.push(id);
        for row in work.first_row..work.first_row + work.rows {
            let flaw = work.has_unreadable_rows.then(Unreadable::default);
            self.rows.insert(row, Row { writer: id, padding: "r".repeat(work.row_bytes), flaw });
        }
        for _ in 0..work.events {
            cx.emit("e".repeat(work.event_bytes));
        }
        let delay = Duration::from_millis(work.timer_delay_ms);
        for timer in 0..work.timers {
            cx.timer(timer_key(id, timer)).after(delay).fire("t".repeat(work.timer_bytes));
        }
        "a".repeat(work.reply_bytes)
    }

    fn marked_work(&mut self, cx: &ModelContext, id: u64, work: Work) -> String {
        self.work(cx, id, work)
    }

    fn remove(&mut self, first_row: u64, rows: u64) -> u64 {
        let mut removed = 0;
        for row in first_row..first_row + rows {
            if self.rows.remove(&row).is_some() {
                removed += 1;
            }
        }
        removed
    }

    fn cancel(&mut self, cx: &ModelContext, id: u64, timers: u64) {
        for timer in 0..timers {
            cx.timer(timer_key(id, timer)).cancel();
        }
    }

    fn fire(&mut self, _padding: String) {
        self.fired_timers += 1;
    }

    fn effects(&self) -> Effects {
        Effects { ids: self.ids.clone(), rows: self.rows.len(), fired_timers: self.fired_timers }
    }

    fn writer(&self, row: u64) -> Option<u64> {
        self.rows.get(&row).map(|row| row.writer)
    }
}

fn timer_key(id: u64, timer: u64) -> String {
    format!("{id}.{timer}")
}

fn main() -> std::process::ExitCode {
    ModelReplica::main(State::default)
}
