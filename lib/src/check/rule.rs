//! The rules that every service must keep, whatever it is for.

/// A rule of services.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Rule {
    /// No method panics.
    NoPanic,
    /// Messages fit their schemas.
    FitsSchema,
    /// JSON can hold all messages.
    Encodes,
    /// Messages can be decoded.
    Decodes,
    /// Equal calls have equal results.
    Deterministic,
    /// A snapshot holds the whole state.
    Restores,
    /// An error that says so has had no effect.
    NotExecuted,
    /// A second copy of an idempotent command has no effect.
    Idempotent,
    /// The author's invariants hold.
    Invariant,
}

/// How a step has broken a rule.
#[derive(Clone, Debug)]
pub struct Violation {
    pub(super) rule: Rule,
    /// What has happened, as a sentence without its full stop.
    pub(super) detail: String,
}

impl Rule {
    /// A violation of this rule.
    pub fn broken(self, detail: impl Into<String>) -> Violation {
        Violation { rule: self, detail: detail.into() }
    }

    pub(super) fn sentence(self) -> &'static str {
        match self {
            Self::NoPanic => "A method must not panic, whatever its arguments are.",
            Self::FitsSchema => "Replies, errors and events must fit their schemas.",
            Self::Encodes => "JSON must be able to hold every reply, error and event.",
            Self::Decodes => "The stub must be able to decode every reply, error and event.",
            Self::Deterministic => "The same calls must give the same replies and the same state on every node.",
            Self::Restores => "A state that is restored from a snapshot must behave like the original.",
            Self::NotExecuted => "An error that says \"not executed\" must not change the state, timers or events.",
            Self::Idempotent => "The second copy of an `idempotent` command must not change anything.",
            Self::Invariant => "Each invariant must hold after every command, timer and upgrade.",
        }
    }

    pub(super) fn remedy(self) -> &'static str {
        match self {
            Self::NoPanic => "Any caller can make these calls, so the service must cope with them.",
            Self::FitsSchema => {
                "Clients are generated from the schema. Correct the value, or the `schemars` attribute."
            }
            Self::Encodes => "Return another value in this case, such as `None`, or an error.",
            Self::Decodes => {
                "The type must read what it writes. A field that serde may skip needs `#[serde(default)]`."
            }
            Self::Deterministic => {
                "Take the time and random numbers from `cx`, and sort what comes out of a `HashMap` or a `HashSet`."
            }
            Self::Restores => {
                "A node that restarts has only its snapshot. Look for `#[serde(skip)]`, and for `skip_serializing_if` \
                 without a matching `default`."
            }
            Self::NotExecuted => {
                "Without `atomic`, returning `Err` undoes nothing. Add that option to the service, or check before the \
                 first change."
            }
            Self::Idempotent => "Clients may send such a command twice. Ignore the repetition, or remove `idempotent`.",
            Self::Invariant => "Look for a path through that method which changes only one of the fields involved.",
        }
    }
}
