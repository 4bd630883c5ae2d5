//! Compile errors that name their remedy, for effects that a service has not declared. Nothing implements these traits.

use std::ops::Deref;

use super::context::ApplyContext;

/// Has the methods that a context lacks. Behind `Deref`, they are found last, and hide no method of a user's trait.
#[derive(Debug)]
pub struct MissingEffects;

#[doc(hidden)]
impl Deref for ApplyContext {
    type Target = MissingEffects;

    fn deref(&self) -> &MissingEffects {
        &MissingEffects
    }
}

impl MissingEffects {
    /// Does not compile.
    pub fn timer<K: HasTimers>(&self, key: K) -> K::Timer {
        key.timer()
    }

    /// Does not compile.
    pub fn task<K: HasTasks>(&self, key: K) -> K::Starter {
        key.starter()
    }

    /// Does not compile.
    pub fn emit(&self, _event: impl HasEvents) {}
}

/// Required by `timer` on a context without timers.
#[diagnostic::on_unimplemented(
    message = "this context has no timers: mark a method with `#[rpc(timer)]`, and take the service's own context",
    label = "in a trait `Jobs`, the command needs `cx: &JobsContext`"
)]
pub trait HasTimers {
    /// Stays unknown, so that its use causes no further errors.
    type Timer;

    /// Is never called.
    fn timer(self) -> Self::Timer;
}

/// Required by `task` on a context without tasks.
#[diagnostic::on_unimplemented(
    message = "this context has no tasks: declare one with `#[rpc(task)]`, and take the service's own context",
    label = "in a trait `Shop`, the command needs `cx: &ShopContext`"
)]
pub trait HasTasks {
    /// Stays unknown, so that its use causes no further errors.
    type Starter;

    /// Is never called.
    fn starter(self) -> Self::Starter;
}

/// Required by `emit` on a context without events.
#[diagnostic::on_unimplemented(
    message = "this context has no events: add `events = {Self}` to the service, and take the service's own context",
    label = "in a trait `Jobs`, the command needs `cx: &JobsContext`"
)]
pub trait HasEvents {}

/// Required to set a timer for an ordinary command.
#[diagnostic::on_unimplemented(
    message = "a timer cannot run this method: add `#[rpc(timer)]` to it, or use `cx.task` if it is a task",
    label = "clients cannot call it then; if they must, let a new timer method call it"
)]
pub trait IsTimer {}
