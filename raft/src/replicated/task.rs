//! What `cx.task(key)` returns in a service with tasks, and how a node gets their functions.

use std::fmt::Display;
use std::sync::Arc;

use traitwire::codegen::{Method, encode_message};
use traitwire::{MethodDescriptor, ServiceDescriptor};
use traitwire_raft_client::replicated::call::member;

use super::Replicated;
use crate::rsm::ApplyContext;
use crate::rsm::machine::task::TaskFunction;
use crate::rsm::machine::task_id::task_id;
use crate::rsm::machine::worker::Worker;

/// Services whose tasks a `W` can run. For a trait `Shop` with tasks, `W` implements the generated trait `ShopTasks`.
/// For several services on one log, it implements that of each.
pub trait RunsTasksWith<W>: Replicated {
    /// The function of the task with this wire name.
    #[doc(hidden)]
    fn task_function(worker: &Arc<W>, task: &str) -> Option<TaskFunction> {
        let _ = (worker, task);
        None
    }
}

/// The functions of all tasks of the services `R`.
#[doc(hidden)]
pub fn worker_of<R: RunsTasksWith<W>, W>(worker: W) -> Worker {
    let worker = Arc::new(worker);
    Worker::new(R::tasks().into_iter().map(|task| {
        let function = R::task_function(&worker, task.method.name).expect("both are generated from one trait");
        (task, function)
    }))
}

/// A task that has its key, and no method yet.
#[doc(hidden)]
#[derive(Debug)]
pub struct Unstarted<'a> {
    cx: &'a ApplyContext,
    service: &'static str,
    key: String,
}

impl<'a> Unstarted<'a> {
    pub fn new(cx: &'a ApplyContext, service: &ServiceDescriptor, key: impl Display) -> Self {
        Self { cx, service: service.version_name(), key: key.to_string() }
    }

    /// Starts the task, unless its method has one with this key. Returns whether it is new.
    ///
    /// # Panics
    /// If JSON cannot hold the arguments, or serde cannot read them back. The command has no effect then.
    pub fn start<M: Method<INDEX>, const INDEX: usize>(
        self,
        method: &MethodDescriptor,
        arguments: &M::Arguments,
    ) -> bool {
        let json = encode_message(method, arguments).unwrap_or_else(|error| panic!("{error}"));
        // Every node would exit at its `then`.
        if let Err(error) = serde_json::from_str::<M::Arguments>(&json) {
            panic!("the arguments of the task `{}` could not be read back: {error}", method.name);
        }
        let id = task_id(self.service, method.name, &self.key);
        let is_new = self.cx.start_task(method.name, id, member(method.name, &json));
        if is_new {
            self.cx.add_timer_arguments(method.name, arguments);
        }
        is_new
    }
}
