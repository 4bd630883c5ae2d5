//! What `cx.timer(key)` returns in a service with timers.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use serde_json::value::RawValue;
use traitwire::codegen::{Method, Parameters, encode_message};
use traitwire::{MethodDescriptor, ServiceDescriptor};
use traitwire_raft_client::replicated::call::member;

use crate::rsm::ApplyContext;

/// The timer with a key. `Methods` is generated, and has the methods with `#[rpc(timer)]`.
///
/// Setting a timer replaces any with the same key. Each service has its own keys.
///
/// Timers run in the order of their times. But if a timer sets one that is not later than itself, or more than ten
/// years ago, that one runs after all that are due. So a wrong date cannot keep the other timers from running.
#[must_use = "this does nothing without `after`, `at`, `at_date` or `cancel`"]
pub struct Timer<'a, Methods> {
    cx: &'a ApplyContext,
    key: String,
    methods: PhantomData<fn() -> Methods>,
}

impl<'a, Methods: From<Due<'a>>> Timer<'a, Methods> {
    #[doc(hidden)]
    pub fn new(cx: &'a ApplyContext, service: &ServiceDescriptor, key: impl Display) -> Self {
        Self { cx, key: format!("{} {key}", service.version_name()), methods: PhantomData }
    }

    /// Sets the timer to this long after the current command. The method that is called next says what runs then.
    pub fn after(self, wait: Duration) -> Methods {
        let time = self.cx.entry_time().saturating_add(wait);
        self.at(time)
    }

    /// Sets the timer to a point in [log time](ApplyContext::entry_time). One in the past runs next.
    pub fn at(self, time: Duration) -> Methods {
        self.due(time, ApplyContext::set_timer)
    }

    /// Sets the timer to a date. It runs once the leader's system time has passed that, and so at once after an outage.
    pub fn at_date(self, date: SystemTime) -> Methods {
        let since_1970 = date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.due(since_1970, ApplyContext::set_date_timer)
    }

    /// Fixes the time of the timer. `set` decides whether that is a log time or a date.
    fn due(self, time: Duration, set: SetTimer) -> Methods {
        // The time is rounded up, so that the timer never runs early.
        let due_ms = u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Due { cx: self.cx, key: self.key, due_ms, set }.into()
    }

    /// Removes the timer, if it is set.
    pub fn cancel(self) {
        self.cx.cancel_timer(self.key);
    }
}

impl<Methods> fmt::Debug for Timer<'_, Methods> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timer").field("key", &self.key).finish_non_exhaustive()
    }
}

/// Takes the name of the method, the key, the time and the call.
type SetTimer = fn(&ApplyContext, &str, String, u64, String);

/// A timer that has its time, and no method yet.
#[doc(hidden)]
#[derive(Debug)]
pub struct Due<'a> {
    cx: &'a ApplyContext,
    key: String,
    due_ms: u64,
    set: SetTimer,
}

impl Due<'_> {
    /// Sets the timer to call this method with these arguments.
    ///
    /// # Panics
    /// If JSON cannot hold the arguments, or serde cannot read them back. The command has no effect then.
    pub fn call<M: Method<INDEX>, const INDEX: usize>(self, method: &MethodDescriptor, arguments: &M::Arguments) {
        self.cx.add_timer_arguments(method.name, arguments);
        let mut arguments = encode_message(method, arguments).unwrap_or_else(|error| panic!("{error}"));
        if !M::OPTIONS_WITH_DEFAULTS.is_empty() && !self.cx.rules().keeps_none_in_timers {
            arguments = without_nulls(method, &arguments, M::OPTIONS_WITH_DEFAULTS);
        }
        // Every node would exit when the timer is due.
        if self.cx.rules().refuses_unreadable_writes
            && let Err(error) = serde_json::from_str::<M::Arguments>(&arguments)
        {
            panic!("the arguments of the timer `{}` could not be read back: {error}", method.name);
        }
        (self.set)(self.cx, method.name, self.key, self.due_ms, member(method.name, &arguments));
    }
}

/// The arguments of a method without those of the parameters `names` that are null. The others keep their text.
fn without_nulls(method: &MethodDescriptor, arguments: &str, names: &[&str]) -> String {
    let Parameters::Fields(parameters) = method.parameters else { return arguments.to_owned() };
    let values: BTreeMap<String, &RawValue> = serde_json::from_str(arguments).expect("parameters make an object");
    let mut members = Vec::new();
    for name in parameters {
        let Some(value) = values.get(*name) else { continue };
        if value.get() != "null" || !names.contains(name) {
            members.push(format!("{}:{value}", Value::from(*name)));
        }
    }
    format!("{{{}}}", members.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[traitwire::service]
    trait Reminders: Send + Sync {
        async fn remind(
            &self,
            who: Option<u8>,
            #[rpc(default = Some(60))] after: Option<u8>,
            #[rpc(default = Some(1))] times: Option<u8>,
        ) -> traitwire::RpcResult<()>;
    }

    #[test]
    fn under_version_5_a_timer_has_the_text_of_its_release() {
        let arguments = RemindersRemindArgs::<Option<u8>> { who: None, after: None, times: Some(2) };
        let text = encode_message(RemindersStub::REMIND, &arguments).unwrap();
        assert_eq!(text, r#"{"who":null,"after":null,"times":2}"#);
        let names = <__RemindersMethods as Method<0>>::OPTIONS_WITH_DEFAULTS;
        assert_eq!(without_nulls(RemindersStub::REMIND, &text, names), r#"{"who":null,"times":2}"#);
    }
}
