//! Leads a service to the limits that its own calls set, such as the seats of a course.
//!
//! A call beyond such a limit often takes a path of its own. With generated numbers, chance alone seldom gets there.

use serde_json::Value;
use traitwire_schema::MethodDescriptor;

use super::calls::vary;
use super::{Search, Stop};
use crate::check::run::Action;
use crate::check::target::Request;

/// How many calls follow the one that has used up the limit. Each differs in one argument, which may be the wrong one.
const CALLS_BEYOND_LIMIT: usize = 12;

impl Search<'_> {
    /// Repeats the shortest way to the effect of each command with the smallest numbers, and then calls it again.
    pub(super) async fn check_limits(&mut self) -> Result<(), Stop> {
        for method in &self.runner.contract.called {
            self.check_limits_of(method).await?;
        }
        Ok(())
    }

    async fn check_limits_of(&mut self, method: &'static MethodDescriptor) -> Result<(), Stop> {
        let mut way = self.corpus.shortest_way_to_effect(method.name).to_vec();
        if way.is_empty() {
            return Ok(());
        }
        for request in way.iter_mut().filter_map(|step| step.action.request_mut()) {
            let mut lowered = request.clone();
            lower_numbers(&mut lowered.arguments);
            if self.runner.contract.allows(&lowered) {
                *request = lowered;
            }
        }
        let mut draft = self.begin(&way, 0).await;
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
}

/// Sets each positive integer to 1. Most services refuse a limit of 0.
fn lower_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.as_u64().is_some_and(|number| number > 1) => *number = 1.into(),
        Value::Array(items) => items.iter_mut().for_each(lower_numbers),
        Value::Object(fields) => fields.values_mut().for_each(lower_numbers),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_positive_integers_are_lowered() {
        for (mut value, expected) in [
            (json!({ "seats": 40, "title": "40" }), json!({ "seats": 1, "title": "40" })),
            (json!({ "items": [{ "count": u64::MAX }] }), json!({ "items": [{ "count": 1 }] })),
            (json!([0, -7, 2.5, null]), json!([0, -7, 2.5, null])),
        ] {
            lower_numbers(&mut value);
            assert_eq!(value, expected);
        }
    }
}
