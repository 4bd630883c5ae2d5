//! A command that fails leaves tables and digests as they were, whichever layers hold the rows.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::*;
use crate::replicated::atomically;
use crate::rsm::ApplyContext;
use crate::rsm::machine::digest::Sums;
use crate::rsm::runner::{Rules, RunDigests, Runner, Step};

#[derive(Default, Serialize, Deserialize)]
struct State {
    commands: u64,
    pair: [Table<Name, String>; 2],
    /// Commands move tables in and out of this.
    parked: BTreeMap<u8, Table<Name, String>>,
}

#[derive(Clone, Default)]
struct StateModel {
    commands: u64,
    pair: Model,
    parked: BTreeMap<u8, BTreeMap<Name, String>>,
}

fn change_anything(state: &mut State, model: &mut StateModel, cx: &ApplyContext, random: &mut fastrand::Rng) {
    state.commands += 1;
    model.commands += 1;
    cx.set_timer("ring", random.u8(..4).to_string(), random.u64(1..1_000), "{}".to_owned());
    for _ in 0..random.usize(..40) {
        let side = random.usize(..2);
        let table = &mut state.pair[side];
        let map = &mut model.pair[side];
        match random.u8(..100) {
            0 => {
                let place = random.u8(..2);
                state.parked.insert(place, std::mem::take(table));
                model.parked.insert(place, std::mem::take(map));
            }
            1 => {
                *table = state.parked.pop_first().map(|(_, parked)| parked).unwrap_or_default();
                *map = model.parked.pop_first().map(|(_, parked)| parked).unwrap_or_default();
            }
            // This is stored in chunks.
            2 => {
                let key = name(random);
                let large = "l".repeat(300_000);
                assert_eq!(table.insert(key.clone(), large.clone()), map.insert(key, large));
            }
            3..8 => {
                let from = name(random);
                let count = random.usize(..60);
                let _rest = table.remove_range(from.clone().., count);
                let removed: Vec<Name> = map.range(from..).take(count).map(|(key, _)| key.clone()).collect();
                map.retain(|key, _| !removed.contains(key));
                // A scan over the new tombstones records a gap.
                assert_eq!(table.keys().count(), map.len());
            }
            _ => change(table, map, random),
        }
    }
}

/// All that nodes compare of the state, the changed rows, the replies and the timers.
fn observed(state: &State, digests: &RunDigests, runner: &Runner) -> (Sums, u64) {
    let (digest, _) = Digest::without_rows(|digest| state.add_to_digest(digest));
    let mut sums = digest.sums();
    if let Some(rows) = &digests.rows {
        rows.add_sums_to(&mut sums, |_| "rows".to_owned());
    }
    if let Some(replies) = &digests.replies {
        replies.add_sums_to(&mut sums);
    }
    // The reply itself stays in the digest.
    sums.retain(|path, sum| *sum != 0 && path != "command");
    (sums, runner.effects.next_due_ms().borrow().unwrap_or(0))
}

fn assert_equal(state: &State, model: &StateModel) {
    assert_eq!((state.commands, state.parked.len()), (model.commands, model.parked.len()));
    let tables = state.pair.iter().chain(state.parked.values());
    for (table, map) in tables.zip(model.pair.iter().chain(model.parked.values())) {
        assert_eq!(table.len(), map.len());
        assert!(table.iter().eq(map.clone()) && table.keys().rev().eq(map.keys().rev().cloned()));
    }
}

fn live_with_failures(backend: &Backend, mut random: fastrand::Rng) {
    let mut node = Node::<State>::new(backend.clone());
    let mut model = StateModel::default();
    let mut runner = Runner::default();
    let mut digests = RunDigests::default();
    for index in 1..40 {
        let fails = random.bool();
        let before = observed(&node.state, &digests, &runner);
        let mut changed_model = model.clone();
        let mut cx = ApplyContext::new(index, Duration::ZERO, index);
        let ran = runner.run(Rules::NEWEST, Step::Command, &mut cx, &mut digests, |cx| {
            let _reply = atomically(&mut node.state, cx, 1, |state| {
                change_anything(state, &mut changed_model, cx, &mut random);
                if fails { Err(()) } else { Ok(()) }
            });
            Ok::<(), ()>(())
        });
        assert!(ran.result.is_ok(), "the command has panicked");
        if fails {
            assert_eq!(observed(&node.state, &digests, &runner), before);
            assert_eq!((ran.meter.dirty_bytes, ran.meter.freed_bytes), (0, 0));
        } else {
            model = changed_model;
        }
        assert_equal(&node.state, &model);
        match random.u8(..8) {
            0 => drop(node.freeze(index)),
            1 | 2 => drop(node.checkpoint(index)),
            3 => {
                let saved = node.checkpoint(index);
                drop(node);
                node = Node::open(backend.clone(), &saved).unwrap();
            }
            _ => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(volume(1, 12)))]

    #[test]
    fn a_failed_command_leaves_no_trace(seed: u64) {
        live_with_failures(&in_directory(tempfile::tempdir().unwrap().path()), fastrand::Rng::with_seed(seed));
    }
}

#[test]
fn before_its_version_a_failed_command_keeps_its_changes_and_copies_nothing() {
    for (version, rows, is_copied) in [(1, 1, false), (2, 0, true)] {
        let mut table = Table::<u8, u8>::new();
        let cx = ApplyContext::new(1, Duration::ZERO, 1).with_version(version);
        let (_, meter) =
            meter::run(Limit::Command, || atomically(&mut table, &cx, 2, |table| table.insert(1, 1).ok_or(())));
        assert_eq!((table.len(), meter.copied_bytes.is_some()), (rows, is_copied), "version {version}");
    }
}
