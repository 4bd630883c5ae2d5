//! Leads a service to the limits that its own calls set, such as the seats of a course.
//!
//! A call beyond such a limit often takes a path of its own. With generated numbers, chance alone seldom gets there.

use serde_json::Value;

use super::calls::vary;
use super::ways::joined;
use super::{Search, Stop};
use crate::check::accepted::contains;
use crate::check::run::{Action, Step};
use crate::check::target::Request;

/// How many calls follow the one that has used up the limit. Each differs in one argument, which may be the wrong one.
const CALLS_BEYOND_LIMIT: usize = 12;

impl Search<'_> {
    /// Repeats the shortest way to the effect of each command with the smallest numbers, and then goes beyond them.
    pub(super) async fn check_limits(&mut self) -> Result<(), Stop> {
        for method in &self.runner.contract.called {
            let way = self.lowered(self.corpus.shortest_way_to_effect(method.name));
            if !way.is_empty() {
                self.repeat_last_call(&way).await?;
                self.repeat_endings(&way).await?;
            }
        }
        Ok(())
    }

    /// The way with the smallest numbers that the schemas allow.
    fn lowered(&self, way: &[Step]) -> Vec<Step> {
        let mut returned: Vec<&Value> = self.prepared.steps.iter().flat_map(|step| &step.returned).collect();
        let mut lowered_way = Vec::new();
        for original in way {
            let mut step = original.clone();
            if let Some(request) = step.action.request_mut() {
                let mut lowered = request.clone();
                lower_numbers(&mut lowered.arguments, &returned);
                if self.runner.contract.allows(&lowered) {
                    *request = lowered;
                }
            }
            returned.extend(&original.returned);
            lowered_way.push(step);
        }
        lowered_way
    }

    async fn repeat_last_call(&mut self, way: &[Step]) -> Result<(), Stop> {
        let mut draft = self.begin(way, 0).await;
        // The replay has put the ids of this run into the call.
        if let Some(last) = draft.run.requests().last().cloned() {
            let document = self.runner.contract.arguments(last.method);
            for _ in 0..CALLS_BEYOND_LIMIT {
                let arguments = vary(&mut draft.generator, document, &last);
                let request = Request { arguments, number: draft.run.next_number(), ..last.clone() };
                self.runner.step(&mut draft.run, Action::Call(request)).await;
            }
        }
        self.expect_no_violation(draft.run).await?;
        Ok(())
    }

    /// Makes the last steps of a way once more. A limit may take several commands in turn, such as `order` and `pay`.
    async fn repeat_endings(&mut self, way: &[Step]) -> Result<(), Stop> {
        for start in 1..way.len() {
            let repeated = joined(way.to_vec(), way[start..].to_vec());
            let draft = self.begin(&repeated, 0).await;
            self.expect_no_violation(draft.run).await?;
        }
        Ok(())
    }
}

/// Sets each positive integer to 1. Most services refuse a limit of 0.
///
/// A number that the service has `returned` stays. It is probably an id, and 1 would name another thing or none.
fn lower_numbers(value: &mut Value, returned: &[&Value]) {
    match value {
        Value::Number(_) => {
            let is_above_one = value.as_u64().is_some_and(|number| number > 1);
            let was_returned = returned.iter().any(|message| contains(message, value));
            if is_above_one && !was_returned {
                *value = 1.into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| lower_numbers(item, returned)),
        Value::Object(fields) => fields.values_mut().for_each(|field| lower_numbers(field, returned)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_positive_integers_that_were_not_returned_are_lowered() {
        let returned = [&json!(1000), &json!({ "ids": [1001], "title": "40" })];
        for (mut value, expected) in [
            (json!({ "seats": 40, "title": "40" }), json!({ "seats": 1, "title": "40" })),
            (json!({ "items": [{ "count": u64::MAX }] }), json!({ "items": [{ "count": 1 }] })),
            (json!([0, -7, 2.5, null]), json!([0, -7, 2.5, null])),
            (json!({ "ids": [1000, 1001], "seats": 1002 }), json!({ "ids": [1000, 1001], "seats": 1 })),
        ] {
            lower_numbers(&mut value, &returned);
            assert_eq!(value, expected);
        }
    }
}
