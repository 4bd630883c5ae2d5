//! The runs that shrinking tries in place of a given one. Those that gain most come first.

use std::ops::Range;

use serde_json::{Value, json};

use super::contract::Contract;
use super::renames::Renames;
use super::run::{Action, Step};
use super::target::Request;

/// Up to this length, any two steps are also removed together, as a call and the one that undoes it must be.
const PAIRED_STEPS_MAX: usize = 12;

/// Orders runs from the simplest on.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Size {
    steps: usize,
    /// A reader takes an empty or strange text for the cause, so one stays only if it is.
    odd_texts: usize,
    bytes: usize,
    /// The arguments and the callers. It decides between 1 and 7.
    text: String,
}

pub(super) fn size_of_run(steps: &[Step]) -> Size {
    let mut text = String::new();
    for request in steps.iter().filter_map(|step| step.action.request()) {
        text += &request.arguments.to_string();
        text += request.caller.as_deref().unwrap_or_default();
    }
    let is_odd = |text: &&str| text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_lowercase());
    let odd_texts = scalars_of(steps).into_iter().filter_map(Value::as_str).filter(is_odd).count();
    Size { steps: steps.len(), odd_texts, bytes: text.len(), text }
}

pub(super) fn smaller_runs<'a>(steps: &'a [Step], contract: &'a Contract) -> impl Iterator<Item = Vec<Step>> + 'a {
    let shorter = removals(steps.len()).into_iter().flat_map(|removed| {
        let is_kept = |position: &usize| !removed.iter().any(|range| range.contains(position));
        let kept: Vec<Step> = (0..steps.len()).filter(is_kept).map(|position| steps[position].clone()).collect();
        // An argument that equals an earlier reply may or may not come from it, so both are tried.
        [without_renames(&kept), kept]
    });
    let anonymous = with_changed_calls(steps, contract, |request| request.caller = None);
    // A name that several calls share must change in all of them at once.
    let replaced = replacements(steps).into_iter().filter_map(|renames| {
        with_changed_calls(steps, contract, |request| request.arguments = renames.apply(&request.arguments))
    });
    let requests = steps.iter().filter_map(|step| step.action.request());
    let simplified = requests.flat_map(simpler_calls).filter_map(|simpler| {
        with_changed_calls(steps, contract, |request| {
            if request.number == simpler.number {
                request.clone_from(&simpler);
            }
        })
    });
    shorter.chain(with_joined_waits(steps)).chain(anonymous).chain(replaced).chain(simplified)
}

/// The sets of positions to remove from a run: all, halves, quarters and so on. The last step has failed, and stays.
fn removals(steps: usize) -> Vec<Vec<Range<usize>>> {
    let removable = steps.saturating_sub(1);
    let mut removals = Vec::new();
    let mut length = removable;
    while length > 0 {
        for start in (0..removable).step_by(length) {
            let range = start..removable.min(start + length);
            removals.push(vec![range]);
        }
        length /= 2;
    }
    if steps <= PAIRED_STEPS_MAX {
        for second in 0..removable {
            removals.extend((0..second).map(|first| vec![first..first + 1, second..second + 1]));
        }
    }
    removals
}

/// The steps with one wait in place of several in a row.
fn with_joined_waits(steps: &[Step]) -> Option<Vec<Step>> {
    let mut joined: Vec<Step> = Vec::new();
    for step in steps {
        if let Action::Wait(time) = step.action
            && let Some(Step { action: Action::Wait(earlier), .. }) = joined.last_mut()
        {
            *earlier += time;
        } else {
            joined.push(step.clone());
        }
    }
    if joined.len() < steps.len() { Some(joined) } else { None }
}

fn without_renames(steps: &[Step]) -> Vec<Step> {
    steps.iter().map(|step| Step { returned: Vec::new(), ..step.clone() }).collect()
}

/// The steps with `change` applied to each call. `None` unless that makes them simpler, and they still fit.
fn with_changed_calls(steps: &[Step], contract: &Contract, change: impl Fn(&mut Request)) -> Option<Vec<Step>> {
    let mut changed = steps.to_vec();
    for request in changed.iter_mut().filter_map(|step| step.action.request_mut()) {
        let old_arguments = request.arguments.clone();
        change(request);
        if request.arguments != old_arguments && !contract.allows(request) {
            return None;
        }
    }
    if size_of_run(&changed) < size_of_run(steps) { Some(changed) } else { None }
}

/// Each way to replace one number or text of the arguments by a simpler one.
fn replacements(steps: &[Step]) -> Vec<Renames> {
    let mut replacements = Vec::new();
    for old in scalars_of(steps) {
        for new in simpler_values(old) {
            let mut renames = Renames::default();
            renames.learn(old, &new);
            replacements.push(renames);
        }
    }
    replacements
}

/// The different scalars in all arguments.
fn scalars_of(steps: &[Step]) -> Vec<&Value> {
    let mut scalars = Vec::new();
    for request in steps.iter().filter_map(|step| step.action.request()) {
        collect_scalars(&request.arguments, &mut scalars);
    }
    scalars
}

fn collect_scalars<'a>(value: &'a Value, scalars: &mut Vec<&'a Value>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_scalars(item, scalars)),
        Value::Object(fields) => fields.values().for_each(|field| collect_scalars(field, scalars)),
        _ if scalars.contains(&value) => {}
        _ => scalars.push(value),
    }
}

fn simpler_calls(request: &Request) -> Vec<Request> {
    let mut calls = vec![Request { caller: None, ..request.clone() }];
    calls.extend(
        simpler_values(&request.arguments).into_iter().map(|arguments| Request { arguments, ..request.clone() }),
    );
    calls
}

/// Values that differ from this one in one place, and are probably simpler.
fn simpler_values(value: &Value) -> Vec<Value> {
    let mut simpler = Vec::new();
    match value {
        Value::Null | Value::Bool(_) => {}
        Value::Number(_) => simpler.extend([0, 1, 2, 3, -1, 10, 100, 1_000, 1_000_000].map(Value::from)),
        Value::String(text) => {
            simpler.extend([json!("a"), json!("b")]);
            let count = text.chars().count();
            for kept in [count / 2, count * 7 / 8].into_iter().filter(|kept| *kept > 0) {
                simpler.push(text.chars().take(kept).collect::<String>().into());
                simpler.push(text.chars().skip(count - kept).collect::<String>().into());
            }
        }
        Value::Array(items) => {
            simpler.push(items[..items.len() / 2].into());
            simpler.extend((0..items.len()).map(|index| [&items[..index], &items[index + 1..]].concat().into()));
            for (index, item) in items.iter().enumerate() {
                simpler.extend(simpler_values(item).into_iter().map(|item| with_part(value, index, item)));
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                let mut others = fields.clone();
                others.retain(|other, _| other != name);
                simpler.push(others.into());
                simpler.extend(simpler_values(field).into_iter().map(|field| with_part(value, name, field)));
            }
        }
    }
    simpler
}

fn with_part(whole: &Value, index: impl serde_json::value::Index, part: Value) -> Value {
    let mut changed = whole.clone();
    changed[index] = part;
    changed
}
