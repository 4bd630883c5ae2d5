//! Makes timers and tasks wait while they would fill the memory. `docs/internals/space.md` has an example.
//!
//! Only running a method shows what it leaves behind. So each node notes that here while it applies entries, and a
//! leader asks before it lets more run (`leader/backpressure.rs`). `stages` has the rules, and `weighing` finds the
//! growth of a state whose size only a snapshot shows.
//!
//! This goes by the sizes in this binary, and is in no snapshot. It never changes what an entry does.

mod stages;
mod weighing;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

pub(super) use self::stages::{Fill, Hold, TimerRun, Wait, Work};
use self::stages::{Levels, Stages};
use self::weighing::Weighing;

/// What the timers and tasks of each method have been leaving behind. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Backpressure(Arc<Mutex<Accounts>>);

#[derive(Default)]
struct Accounts {
    stages: Stages,
    weighing: Weighing,
    data: DataMeasurement,
    /// What timers have added to the data since that measurement, as far as it is known without a snapshot.
    added_data_bytes: i64,
    /// How often the state had changed when it was last frozen for a snapshot.
    frozen_change_count: u64,
}

/// What the space monitor has found about the *data*, which is the state without its timers and tasks.
#[derive(Clone, Copy, Default)]
pub(super) struct DataMeasurement {
    pub(super) quota: Option<u64>,
    /// The size of the plain state, if the state machine estimates it.
    pub(super) estimate: Option<u64>,
    /// The size of the rows, if they count toward the quota.
    pub(super) row_bytes: Option<u64>,
}

/// What the applier calls.
impl Backpressure {
    pub(super) fn note_timer(&self, run: &TimerRun<'_>) {
        let mut accounts = self.0.lock();
        let row_growth = if accounts.data.row_bytes.is_some() { run.row_growth } else { 0 };
        let data_growth = row_growth + run.plain_growth.unwrap_or(0);
        accounts.added_data_bytes += data_growth;
        let mut unweighed_bytes = 0;
        if run.plain_growth.is_none() {
            // Like a command, it is taken to add its own length.
            unweighed_bytes = run.call_bytes;
            accounts.weighing.note_call(run.method, run.call_bytes);
        }
        accounts.stages.note_timer(run, data_growth, unweighed_bytes);
    }

    /// Notes that a task has become the timer of its `then`, which is larger by `growth`.
    pub(super) fn note_outcome(&self, task: &str, then: &str, growth: i64) {
        self.0.lock().stages.note_outcome(task, then, growth);
    }

    /// Notes that the state was frozen for a snapshot, after this many changes. Returns where its reader puts the size
    /// of the plain state.
    pub(super) fn note_freeze(&self, change_count: u64) -> Arc<AtomicUsize> {
        let mut accounts = self.settled();
        accounts.frozen_change_count = change_count;
        accounts.weighing.note_freeze()
    }

    /// Notes that a snapshot has replaced the state, and that its plain state has this size.
    pub(super) fn note_restored(&self, plain_bytes: u64) {
        self.0.lock().weighing.note_restored(plain_bytes);
    }
}

/// What the space monitor and the leader call.
impl Backpressure {
    /// Returns the size of the data.
    pub(super) fn note_measurement(&self, data: DataMeasurement) -> u64 {
        let mut accounts = self.settled();
        accounts.data = data;
        accounts.added_data_bytes = 0;
        if !accounts.data_fill().is_full() {
            accounts.stages.forgive_data_growth();
        }
        accounts.data_fill().bytes
    }

    /// Notes how much the process holds of its `memory`. `resident_bytes` is called only if that matters.
    pub(super) fn note_resident(&self, memory: u64, resident_bytes: impl FnOnce() -> u64) {
        if self.0.lock().weighing.has_open_calls() {
            let resident_bytes = resident_bytes();
            self.0.lock().weighing.note_resident(resident_bytes, memory);
        }
    }

    /// Whether a snapshot should measure the plain state now.
    pub(super) fn needs_weighing(&self) -> bool {
        let accounts = self.settled();
        accounts.weighing.is_due(accounts.data_fill())
    }

    /// Whether a method waits at the quota, and only a snapshot can show if data has been deleted. The state has
    /// changed `change_count` times.
    pub(super) fn may_have_room_again(&self, change_count: u64) -> bool {
        let accounts = self.settled();
        let waits = accounts.data_fill().is_full() && accounts.stages.has_any_added_data();
        waits && accounts.data.estimate.is_none() && change_count > accounts.frozen_change_count
    }

    /// Why some work must wait, if it must. `pending_bytes` gives the size of a method's timers or tasks.
    pub(super) fn wait_of(&self, work: Work<'_>, timers: Fill, pending_bytes: &dyn Fn(&str) -> u64) -> Option<Wait> {
        let accounts = self.settled();
        let data = accounts.data_fill();
        let awaits_weighing = |method: &str| accounts.weighing.holds(method, data);
        accounts.stages.wait_of(work, &Levels { timers, data, pending_bytes, awaits_weighing: &awaits_weighing })
    }

    /// How much may be on its way into the state at once.
    pub(super) fn room_bytes(&self, timers: Fill) -> u64 {
        timers.in_flight_bytes_max().min(self.settled().data_fill().in_flight_bytes_max())
    }

    /// What the next timer or outcome of a method is expected to add. `None` if this process has not seen one.
    pub(super) fn expected_bytes(&self, method: &str) -> Option<u64> {
        self.0.lock().stages.expected_bytes(method)
    }

    /// The accounts, with the result of a snapshot that has been read since the last call.
    fn settled(&self) -> MutexGuard<'_, Accounts> {
        let mut accounts = self.0.lock();
        let was_full = accounts.data_fill().is_full();
        if let Some((method, growth)) = accounts.weighing.settle(was_full) {
            accounts.stages.note_weighed(&method, growth);
        }
        accounts
    }
}

impl Accounts {
    fn data_fill(&self) -> Fill {
        let plain_bytes = self.data.estimate.unwrap_or(self.weighing.plain_bytes());
        let measured_bytes = plain_bytes + self.data.row_bytes.unwrap_or(0);
        Fill { bytes: measured_bytes.saturating_add_signed(self.added_data_bytes), limit: self.data.quota }
    }
}
