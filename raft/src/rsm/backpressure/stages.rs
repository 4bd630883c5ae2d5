//! Which methods must wait for memory. Each method of a timer, a task or a `then` is a *stage*, and those that it sets
//! or starts are its *successors*.
//!
//! Beyond the limit of timers, a growing stage waits until the later ones are nearly empty. The last stage has none, so
//! it runs and empties itself. Then the one before it runs, and so on: a pipeline drains however full it is.
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

use std::collections::{BTreeMap, BTreeSet};

use crate::rules;

/// A stage counts as growing once it has added this much more than it has freed. One that replaces a timer or a row may
/// differ by a few bytes each time.
const GROWTH_BYTES_MIN: u64 = 64 << 10;

/// Growth beyond this is forgotten, so that a stage that begins to free memory soon counts as doing so.
const GROWTH_BYTES_MAX: u64 = 1 << 20;

/// What a stage is expected to add falls by this part with each call. So a method that is large only now and then still
/// counts as large for a whole batch of timers.
const EXPECTATION_DECAY_PART: u64 = 128;

/// The *reserve* is this part of a limit. Beyond the limit, each stage may have that much in its successors.
const RESERVE_PART: u64 = 8;

/// Further methods are not noted. Only a state machine whose timers have no fixed names gets there.
const STAGES_MAX: usize = 256;

/// What one timer has done. A `then` runs as a timer.
pub(in crate::rsm) struct TimerRun<'a> {
    pub(in crate::rsm) method: &'a str,
    /// The method of the task, if this is its `then`.
    pub(in crate::rsm) task: Option<&'a str>,
    pub(in crate::rsm) call_bytes: u64,
    /// The methods of the timers that it has set, and of the tasks that it has started.
    pub(in crate::rsm) successors: BTreeSet<String>,
    /// By how much the timers and tasks have grown. The timer itself has left them.
    pub(in crate::rsm) timer_growth: i64,
    pub(in crate::rsm) row_growth: i64,
    /// `None` if the state machine does not estimate its size.
    pub(in crate::rsm) plain_growth: Option<i64>,
}

/// How much of a limit is used.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) struct Fill {
    pub(in crate::rsm) bytes: u64,
    pub(in crate::rsm) limit: Option<u64>,
}

impl Fill {
    pub(in crate::rsm) fn is_full(self) -> bool {
        self.limit.is_some_and(|limit| self.bytes >= limit)
    }

    /// How much may be on its way at once. Far beyond the limit, that is just enough to show a stage as growing, since
    /// each restart has to find that out again.
    pub(super) fn in_flight_bytes_max(self) -> u64 {
        if self.limit.is_some_and(|limit| self.bytes >= ceiling(limit)) {
            return self.room_bytes().min(2 * GROWTH_BYTES_MIN);
        }
        self.room_bytes()
    }

    /// What is left of the limit, but at least the reserve.
    pub(super) fn room_bytes(self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.bytes).max(limit / RESERVE_PART))
    }
}

/// Whether the leader has paused a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum Hold {
    Running,
    /// It resumes only with room for many timers, because each pause costs an entry for each timer that is due.
    Held,
}

/// What a leader would like to begin. The attempts of a task without `then` only free memory, and so never wait.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) enum Work<'a> {
    Timers { method: &'a str, hold: Hold },
    Attempts { task: &'a str, then: &'a str },
}

/// Why a stage waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum Wait {
    /// Timers and tasks are beyond their limit, and this later stage has the most of those that must run first.
    Successor(String),
    /// It keeps adding to its own timers or tasks, which are far beyond their limit.
    Cycle,
    /// It adds data, which has reached the quota.
    Quota,
    /// It may be adding data, and a snapshot must show that first.
    Weighing,
}

/// All that a wait depends on, beside what the stages have done.
pub(super) struct Levels<'a> {
    pub(super) timers: Fill,
    pub(super) data: Fill,
    /// The size of a method's timers or tasks, including paused and failed ones.
    pub(super) pending_bytes: &'a dyn Fn(&str) -> u64,
    pub(super) awaits_weighing: &'a dyn Fn(&str) -> bool,
}

/// What the calls of a stage have added, less what they have freed since.
#[derive(Clone, Copy, Default)]
struct NetGrowth(u64);

impl NetGrowth {
    fn add(&mut self, bytes: i64) {
        self.0 = self.0.saturating_add_signed(bytes).min(GROWTH_BYTES_MAX);
    }

    fn has_grown(self) -> bool {
        self.0 >= GROWTH_BYTES_MIN
    }
}

#[derive(Default)]
struct Stage {
    /// For a task, this includes its `then`, which may only pass a large outcome on.
    timers: NetGrowth,
    data: NetGrowth,
    expected_bytes: u64,
    successors: BTreeSet<String>,
}

impl Stage {
    fn expect(&mut self, added_bytes: u64) {
        let decayed = self.expected_bytes - self.expected_bytes.div_ceil(EXPECTATION_DECAY_PART);
        self.expected_bytes = added_bytes.max(decayed);
    }
}

/// The stages that have run in this process, by their methods.
#[derive(Default)]
pub(super) struct Stages(BTreeMap<String, Stage>);

impl Stages {
    /// `unweighed_bytes` is what the timer may have added to the data, beside `data_growth`.
    pub(super) fn note_timer(&mut self, run: &TimerRun<'_>, data_growth: i64, unweighed_bytes: u64) {
        if let Some(task) = run.task.and_then(|task| self.0.get_mut(task)) {
            task.timers.add(run.timer_growth);
        }
        let Some(stage) = self.stage(run.method) else { return };
        stage.timers.add(run.timer_growth);
        stage.data.add(data_growth);
        stage.expect(positive(run.timer_growth) + positive(data_growth) + unweighed_bytes);
        let room = STAGES_MAX.saturating_sub(stage.successors.len());
        stage.successors.extend(run.successors.iter().take(room).cloned());
    }

    pub(super) fn note_outcome(&mut self, task: &str, then: &str, growth: i64) {
        let Some(stage) = self.stage(task) else { return };
        stage.timers.add(growth);
        stage.expect(positive(growth));
        if !stage.successors.contains(then) {
            stage.successors.insert(then.to_owned());
        }
    }

    /// Notes what a snapshot has shown a method to have added to the plain state.
    pub(super) fn note_weighed(&mut self, method: &str, growth: u64) {
        if let Some(stage) = self.0.get_mut(method) {
            stage.data.add(growth.cast_signed());
        }
    }

    /// Call this while the data is within its quota.
    pub(super) fn forgive_data_growth(&mut self) {
        for stage in self.0.values_mut() {
            stage.data = NetGrowth::default();
        }
    }

    pub(super) fn has_any_added_data(&self) -> bool {
        self.0.values().any(|stage| stage.data.has_grown())
    }

    pub(super) fn expected_bytes(&self, method: &str) -> Option<u64> {
        self.0.get(method).map(|stage| stage.expected_bytes)
    }

    /// Why some work must wait, if it must.
    pub(super) fn wait_of(&self, work: Work<'_>, levels: &Levels<'_>) -> Option<Wait> {
        match work {
            Work::Timers { method, hold } => {
                self.wait_for_data(method, levels).or_else(|| self.wait_for_timers(method, hold, levels))
            }
            Work::Attempts { task, then } => {
                let of_then = self.wait_of(Work::Timers { method: then, hold: Hold::Running }, levels);
                of_then.or_else(|| self.wait_for_timers(task, Hold::Running, levels))
            }
        }
    }

    fn wait_for_data(&self, method: &str, levels: &Levels<'_>) -> Option<Wait> {
        if levels.data.is_full() && self.0.get(method).is_some_and(|stage| stage.data.has_grown()) {
            return Some(Wait::Quota);
        }
        (levels.awaits_weighing)(method).then_some(Wait::Weighing)
    }

    /// With a limit of 16 MiB, a growing stage stops at 16 MiB if its successors have 2 MiB. Once held, it resumes at
    /// 12 MiB, or if they have less than 0.5 MiB. One that feeds itself also stops at 24 MiB, and resumes at 18.
    fn wait_for_timers(&self, method: &str, hold: Hold, levels: &Levels<'_>) -> Option<Wait> {
        let mut limit = levels.timers.limit?;
        let mut reserve = limit / RESERVE_PART;
        if hold == Hold::Held {
            limit -= limit / 4;
            reserve /= 4;
        }
        if levels.timers.bytes < limit || !rules::effects::stage_is_growing(self.0.get(method)?.timers.has_grown()) {
            return None;
        }

        // Stages that lead back to this one may be waiting for it, so it must not wait for them.
        let (cycle, later): (Vec<_>, Vec<_>) =
            self.reached_from(method).into_iter().partition(|stage| self.reached_from(stage).contains(method));
        let later_bytes: u64 = later.iter().map(|stage| (levels.pending_bytes)(stage)).sum();
        if rules::effects::stage_waits_for_successors(later_bytes > reserve) {
            let fullest = later.into_iter().max_by_key(|stage| (levels.pending_bytes)(stage))?;
            return Some(Wait::Successor(fullest.to_owned()));
        }
        // Only running it shows whether a cycle ends, as a walk through a tree does. So it gets half a limit more.
        let is_at_ceiling = levels.timers.bytes >= ceiling(limit);
        (!cycle.is_empty() && is_at_ceiling).then_some(Wait::Cycle)
    }

    /// The successors of a stage, theirs, and so on.
    fn reached_from<'a>(&'a self, method: &'a str) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::new();
        let mut unvisited = vec![method];
        while let Some(next) = unvisited.pop() {
            for successor in self.0.get(next).into_iter().flat_map(|stage| &stage.successors) {
                if reached.insert(successor.as_str()) {
                    unvisited.push(successor);
                }
            }
        }
        reached
    }

    fn stage(&mut self, method: &str) -> Option<&mut Stage> {
        if !self.0.contains_key(method) && self.0.len() < STAGES_MAX {
            self.0.insert(method.to_owned(), Stage::default());
        }
        self.0.get_mut(method)
    }
}

/// From here on, a size is far beyond its limit.
fn ceiling(limit: u64) -> u64 {
    limit.saturating_add(limit / 2)
}

fn positive(growth: i64) -> u64 {
    growth.max(0).cast_unsigned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LARGE: i64 = 100_000;

    fn run(stages: &mut Stages, method: &str, task: Option<&str>, successors: &[&str], growth: [i64; 2]) {
        let [timer_growth, data_growth] = growth;
        let successors = successors.iter().map(|name| (*name).to_owned()).collect();
        let run = TimerRun { method, task, call_bytes: 0, successors, timer_growth, row_growth: 0, plain_growth: None };
        stages.note_timer(&run, data_growth, 0);
    }

    fn stages() -> Stages {
        let mut stages = Stages::default();
        // A large outcome that `then` only passes on, through a stage that keeps its size.
        stages.note_outcome("charge", "charged", LARGE);
        run(&mut stages, "charged", Some("charge"), &["format"], [0, 0]);
        run(&mut stages, "format", None, &["mail"], [0, 0]);
        // A large outcome that `then` drops.
        stages.note_outcome("fetch", "fetched", LARGE);
        run(&mut stages, "fetched", Some("fetch"), &["mail"], [-LARGE, 0]);
        // Two stages of fan-out.
        run(&mut stages, "country", None, &["city"], [LARGE, 0]);
        run(&mut stages, "city", None, &["mail"], [LARGE, 0]);
        // Two stages that feed each other.
        stages.note_outcome("crawl", "crawled", LARGE);
        run(&mut stages, "crawled", Some("crawl"), &["crawl"], [LARGE, 0]);
        stages.note_outcome("render", "store", 0);
        run(&mut stages, "store", Some("render"), &[], [-LARGE, LARGE]);
        run(&mut stages, "expire", None, &[], [-100, -LARGE]);
        stages
    }

    fn wait(method: &str, hold: Hold, pending_mib: &[(&str, u64)], data_mib: u64) -> Option<Wait> {
        let bytes = pending_mib.iter().map(|(_, mib)| mib * MIB).sum();
        let pending_mib = BTreeMap::from_iter(pending_mib.iter().copied());
        let levels = Levels {
            timers: Fill { bytes, limit: Some(16 * MIB) },
            data: Fill { bytes: data_mib * MIB, limit: Some(10 * MIB) },
            pending_bytes: &|method| pending_mib.get(method).map_or(0, |mib| mib * MIB),
            awaits_weighing: &|_| false,
        };
        let thens = [("charge", "charged"), ("fetch", "fetched"), ("crawl", "crawled"), ("render", "store")];
        let work = match BTreeMap::from(thens).get(method) {
            Some(then) => Work::Attempts { task: method, then },
            None => Work::Timers { method, hold },
        };
        stages().wait_of(work, &levels)
    }

    #[test]
    fn beyond_the_limit_a_growing_stage_waits_for_later_ones() {
        let mail = || Some(Wait::Successor("mail".to_owned()));
        let city = || Some(Wait::Successor("city".to_owned()));
        for (case, method, pending_mib, expected) in [
            ("within the limit", "charge", &[("mail", 15)][..], None),
            ("a large outcome", "charge", &[("mail", 16)], mail()),
            ("a stage that keeps its size", "charged", &[("mail", 16)], None),
            ("a stage that shrinks", "fetch", &[("mail", 16)], None),
            ("the last stage", "mail", &[("mail", 99)], None),
            ("a stage that has not run", "new", &[("mail", 99)], None),
            ("others fill the memory", "charge", &[("unrelated", 99)], None),
            ("all that is pending grows", "country", &[("country", 50), ("city", 50)], city()),
            ("its later stage runs", "city", &[("country", 50), ("city", 50)], None),
            ("until it has filled the reserve", "city", &[("city", 50), ("mail", 3)], mail()),
            ("a cycle does not wait for itself", "crawl", &[("crawl", 10), ("crawled", 10)], None),
            ("in either stage", "crawled", &[("crawl", 10), ("crawled", 10)], None),
            ("but has a ceiling", "crawl", &[("crawl", 24)], Some(Wait::Cycle)),
        ] {
            assert_eq!(wait(method, Hold::Running, pending_mib, 0), expected, "{case}");
        }
    }

    #[test]
    fn a_held_stage_resumes_only_with_room_for_many_timers() {
        for (city_mib, mail_mib, is_held) in [(0, 12, true), (0, 11, false), (50, 1, true), (50, 0, false)] {
            let pending_mib = [("city", city_mib), ("mail", mail_mib)];
            assert_eq!(wait("city", Hold::Running, &pending_mib, 0), None);
            assert_eq!(wait("city", Hold::Held, &pending_mib, 0).is_some(), is_held, "{pending_mib:?}");
        }
    }

    #[test]
    fn at_the_quota_only_stages_that_add_data_wait() {
        for (case, method, data_mib, expected) in [
            ("pending tasks alone fill the quota", "render", 9, None),
            ("a task whose `then` stores", "render", 10, Some(Wait::Quota)),
            ("that `then`", "store", 10, Some(Wait::Quota)),
            ("a timer that deletes", "expire", 10, None),
            ("one that adds only timers", "city", 10, None),
        ] {
            assert_eq!(wait(method, Hold::Running, &[("render", 20)], data_mib), expected, "{case}");
        }
    }

    #[test]
    fn less_is_on_its_way_the_fuller_the_memory_is() {
        for (mib, expected) in [(0, 16 * MIB), (15, 2 * MIB), (23, 2 * MIB), (24, MIB / 8)] {
            assert_eq!(Fill { bytes: mib * MIB, limit: Some(16 * MIB) }.in_flight_bytes_max(), expected, "{mib}");
        }
    }

    #[test]
    fn one_large_call_is_expected_again_for_a_whole_batch() {
        let mut stages = Stages::default();
        run(&mut stages, "city", None, &[], [LARGE, 0]);
        for _ in 0..128 {
            run(&mut stages, "city", None, &[], [-100, 0]);
        }
        assert!(stages.expected_bytes("city").is_some_and(|bytes| (30_000..40_000).contains(&bytes)));
    }
}
