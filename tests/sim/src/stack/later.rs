//! Compares two releases in the timers that were pending during an upgrade. A run lasts seconds and a timer may wait
//! for days, so one copy of each release runs them without a cluster.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use traitwire_raft::replicated::Replicated;
use traitwire_raft::rsm::{ApplyContext, Effect};

use super::alike;
use super::effects::Expected;
use super::saved::digest_of;
use super::watched::effects_in;
use super::witness::{Step, Witness};
use crate::violation::{Rule, Violation};

/// How many timers run: with one key, and in all. Timers may keep setting others.
const RUNS_PER_KEY: u32 = 3;
const RUNS_MAX: usize = 1_000;

/// Both states are initial ones.
pub(super) fn compare_timers<Old: Replicated, New: Replicated>(
    witness: &Witness,
    mut old: Old::State,
    mut new: New::State,
) -> Result<(), Violation> {
    let mut expected = Expected::new(&Old::tasks());
    let mut last = None;
    // The old release takes part until a version rises or a new command runs.
    for (cx, step) in witness.steps() {
        let Step::Command { method, arguments, is_timer, outcome } = step else { break };
        let old_cx = cx.clone();
        if Old::run(&mut old, &old_cx, &method, &arguments).is_err() {
            break;
        }
        // The outcomes of these commands have been compared before.
        let _ = New::run(&mut new, &cx.clone(), &method, &arguments);
        // A timer that has panicked leaves no step, so the pending ones are unknown.
        if is_timer && expected.ran(&cx, &method, &arguments, &outcome).is_err() {
            return Ok(());
        }
        expected.add(cx.revision(), &effects_in(&old_cx));
        last = Some(cx);
    }
    let mut runs = BTreeMap::new();
    for _ in 0..RUNS_MAX {
        let Some((key, call, cx)) = last.as_ref().and_then(|last| expected.take_next(last)) else { break };
        if *runs.entry(key).and_modify(|count| *count += 1).or_insert(1) > RUNS_PER_KEY {
            continue;
        }
        let new_cx = cx.clone();
        if !runs_to_its_end::<Old>(&mut old, &cx, &call) {
            break;
        }
        let difference = if !runs_to_its_end::<New>(&mut new, &new_cx, &call) {
            Some("cannot run".to_owned())
        } else if !are_alike(&effects_in(&cx), &effects_in(&new_cx)) {
            Some("has other effects".to_owned())
        } else {
            digest_of(&old).difference(&digest_of(&new)).map(|field| format!("stores something else in `{field}`"))
        };
        if let Some(difference) = difference {
            let what = format!("the pending timer {call} {difference} in the new release");
            return Err(Violation::new(Rule::EqualReplicas, what));
        }
        expected.add(cx.revision(), &effects_in(&cx));
        last = Some(cx);
    }
    Ok(())
}

fn runs_to_its_end<R: Replicated>(state: &mut R::State, cx: &ApplyContext, call: &str) -> bool {
    let call: BTreeMap<&str, &serde_json::value::RawValue> = serde_json::from_str(call).expect("a context wrote it");
    let run = || call.iter().all(|(method, arguments)| R::run(state, cx, method, arguments.get()).is_ok());
    catch_unwind(AssertUnwindSafe(run)).unwrap_or(false)
}

fn are_alike(old: &[Effect], new: &[Effect]) -> bool {
    let is_alike = |pair| match pair {
        (&Effect::Set { due_ms: old, .. }, &Effect::Set { due_ms: new, .. })
        | (&Effect::SetDate { date_ms: old, .. }, &Effect::SetDate { date_ms: new, .. }) => old == new,
        (Effect::Cancel { key: old }, Effect::Cancel { key: new }) => old == new,
        (Effect::Emit { json: old, .. }, Effect::Emit { json: new, .. }) => alike::replies(old, new),
        (Effect::Start { id: old, .. }, Effect::Start { id: new, .. }) => old == new,
        _ => false,
    };
    old.len() == new.len() && old.iter().zip(new).all(is_alike)
}
