//! A node for tests. For `docs/operating/erase-data.md`, it keeps a text in each place that a service has. For reruns,
//! it has a timer that recurs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire_raft::table::Table;

/// The timer outlasts every test.
const TIMER_DELAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The key of the row and of the timer.
const KEY: u64 = 1;

/// Keeps a text until it is told to erase it.
#[traitwire::service(prefix = "notes", replicated, events = String)]
trait Notes {
    /// Keeps the text in a plain field.
    fn field(&mut self, text: String);

    /// Keeps the text in a row, this many times over.
    fn row(&mut self, text: String, times: usize);

    /// Returns the text, so that the reply has it.
    fn reply(&mut self, text: String) -> String;

    /// Emits the text.
    fn event(&mut self, cx: &NotesContext, text: String);

    /// Sets a timer with the text as its argument.
    fn timer(&mut self, cx: &NotesContext, text: String);

    /// Keeps the text once the timer is due.
    #[rpc(timer)]
    fn fire(&mut self, text: String);

    /// Unless the field has a text, has a timer run this many times, 5 ms apart.
    fn repeat(&mut self, cx: &NotesContext, times: u32);

    /// One of those runs. It panics if 1,000 are left.
    #[rpc(timer)]
    fn tick(&mut self, cx: &NotesContext, left: u32);

    /// Clears the field, removes the row and cancels the timer.
    fn erase(&mut self, cx: &NotesContext);

    /// Adds a row that `erase` leaves. Without it, removing the only row would drop the whole table.
    fn keep(&mut self, text: String);

    /// The text of `keep`.
    fn kept(&self) -> Option<String>;
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    field: String,
    rows: Table<u64, String>,
}

impl Notes for State {
    fn field(&mut self, text: String) {
        self.field = text;
    }

    fn row(&mut self, text: String, times: usize) {
        self.rows.insert(KEY, text.repeat(times));
    }

    fn reply(&mut self, text: String) -> String {
        text
    }

    fn event(&mut self, cx: &NotesContext, text: String) {
        cx.emit(text);
    }

    fn timer(&mut self, cx: &NotesContext, text: String) {
        cx.timer(KEY).after(TIMER_DELAY).fire(text);
    }

    fn fire(&mut self, text: String) {
        self.field = text;
    }

    fn repeat(&mut self, cx: &NotesContext, times: u32) {
        if self.field.is_empty() && times > 0 {
            cx.timer(KEY).after(Duration::from_millis(5)).tick(times - 1);
        }
    }

    fn tick(&mut self, cx: &NotesContext, left: u32) {
        assert_ne!(left, 1_000, "as told");
        self.repeat(cx, left);
    }

    fn erase(&mut self, cx: &NotesContext) {
        self.field.clear();
        self.rows.remove(&KEY);
        cx.timer(KEY).cancel();
    }

    fn keep(&mut self, text: String) {
        self.rows.insert(KEY + 1, text);
    }

    fn kept(&self) -> Option<String> {
        self.rows.get(&(KEY + 1))
    }
}

fn main() -> std::process::ExitCode {
    NotesReplica::main(State::default)
}
