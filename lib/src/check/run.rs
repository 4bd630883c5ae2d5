//! Steps, and the runs that they form.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::rule::{Rule, Violation};
use super::target::{Observation, Request};

#[derive(Clone, Debug)]
pub(super) enum Action {
    Call(Request),
    Wait(Duration),
}

/// An action, and what happened when it last ran.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) seen: Observation,
    /// The reply or the error, and the items.
    pub(super) returned: Vec<Value>,
    /// The variants of the enums in the reply or the error.
    pub(super) variants: BTreeSet<String>,
}

/// Steps from the initial state.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    pub(super) steps: Vec<Step>,
    /// The rule that the last step has broken, or the initial state if there is no step.
    pub(super) violation: Option<Violation>,
    /// The system time since 1970 at which the last step has ended.
    pub(super) ended_at: Duration,
}

impl Action {
    pub(super) fn request(&self) -> Option<&Request> {
        match self {
            Self::Call(request) => Some(request),
            Self::Wait(_) => None,
        }
    }

    pub(super) fn request_mut(&mut self) -> Option<&mut Request> {
        match self {
            Self::Call(request) => Some(request),
            Self::Wait(_) => None,
        }
    }
}

impl Run {
    pub(super) fn broken_rule(&self) -> Option<Rule> {
        self.violation.as_ref().map(|violation| violation.rule)
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        self.steps.iter().filter_map(|step| step.action.request())
    }

    /// The [`Request::number`] of a further call.
    pub(super) fn next_number(&self) -> u64 {
        self.requests().last().map_or(1, |request| request.number + 1)
    }
}
