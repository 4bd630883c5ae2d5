//! Replicated services without their type, so that what serves them is compiled once for all of them.
//!
//! `Replica` and `LocalServer` are generic shells that forward to types without parameters, whose names begin with
//! `Dyn`. Those reach the services through the table of functions here. Keep logic out of the shells: every user
//! compiles them again after each edit.

use std::ops::RangeInclusive;

use traitwire::codegen::{blames_usual_form, check_version, text, unknown_method, usual_form, variants, variants_in};
use traitwire::{Bytes, MethodDescriptor, RpcError, RpcResult, ServiceDescriptor};
use traitwire_raft_client::client::command_id::CommandId;
use traitwire_raft_client::replicated::call::LoggedCall;

use super::{Replicated, TaskType, event_streams_of};
use crate::rsm::InvalidInput;

/// The functions of [`Replicated`] that need no state.
pub(super) struct Methods {
    pub(super) services: fn() -> Vec<&'static ServiceDescriptor>,
    pub(super) method: fn(&str) -> Option<&'static MethodDescriptor>,
    pub(super) frees_space: fn(&str) -> bool,
    #[cfg(feature = "testing")]
    pub(super) returns_alias_of_result: fn(&str) -> bool,
    pub(super) received: fn(&str, &str) -> Option<String>,
    pub(super) tasks: fn() -> Vec<TaskType>,
    check: fn(&str, &str) -> RpcResult<()>,
    parameter: fn(&str) -> Option<&'static str>,
}

impl Methods {
    pub(super) fn for_services<R: Replicated>() -> &'static Self {
        const {
            &Self {
                services: R::services,
                method: R::method,
                frees_space: R::frees_space,
                #[cfg(feature = "testing")]
                returns_alias_of_result: R::returns_alias_of_result,
                received: R::received,
                tasks: R::tasks,
                check: R::check,
                parameter: R::parameter,
            }
        }
    }

    /// The method with this name, or the error for its caller.
    pub(super) fn find(&self, name: &str) -> RpcResult<&'static MethodDescriptor> {
        (self.method)(name).ok_or_else(|| self.unknown(name))
    }

    /// The command or the `then` method with this name. The arguments of both come from outside the state.
    fn find_with_input(&self, name: &str) -> Result<&'static MethodDescriptor, InvalidInput> {
        let then = || self.thens().find(|method| method.name == name);
        (self.method)(name).or_else(then).ok_or_else(|| invalid(self.unknown(name)))
    }

    fn thens(&self) -> impl Iterator<Item = &'static MethodDescriptor> {
        (self.tasks)().into_iter().filter_map(|task| task.then)
    }

    /// The error for a call of a method that does not exist.
    pub(super) fn unknown(&self, name: &str) -> RpcError {
        unknown_method(&(self.services)(), name)
    }

    /// Checks the arguments of a call, and returns them in the form that every release reads from a log.
    pub(super) fn checked(&self, method: &'static MethodDescriptor, arguments: Bytes) -> RpcResult<Bytes> {
        // A command id is meant for a local server, and belongs neither in a log nor in the hash of a call.
        let arguments = CommandId::remove(arguments);
        let json = text(&arguments)?;
        let Err(error) = (self.check)(method.name, json) else { return Ok(arguments) };
        // A caller may have used another accepted form, such as `null` for a method without parameters.
        let parameter = (self.parameter)(method.name);
        let Some(usual) = usual_form(method, parameter, json) else { return Err(error) };
        match (self.check)(method.name, usual) {
            Ok(()) => Ok(Bytes::copy_from_slice(usual.as_bytes())),
            Err(second) if blames_usual_form(method, parameter) => Err(second),
            Err(_) => Err(error),
        }
    }

    /// Checks a call in the form of the log, such as `{"counter.add":{"by":2}}`, and refuses a query. Returns the name
    /// of its method, even if the call uses an alias. An unknown method is an error: the `Option` only matches
    /// `RawStateMachine::check_command`, where commands may have no names.
    pub(super) fn check_command(&self, command: &str) -> Result<Option<&'static str>, InvalidInput> {
        LoggedCall::read(command, |name, arguments| {
            let method = (self.method)(name);
            if method.is_some_and(MethodDescriptor::is_read_only) {
                return Err(InvalidInput(format!("`{name}` is a query, and does not belong in the log")));
            }
            (self.check)(name, arguments).map_err(invalid)?;
            Ok(method.map(|method| method.name))
        })
    }

    /// Checks that a valid call has no variant which is marked for a later version than its service has.
    pub(super) fn check_version(&self, command: &str, version_of: &dyn Fn(&str) -> u32) -> Result<(), InvalidInput> {
        LoggedCall::read(command, |name, arguments| {
            let method = self.find_with_input(name)?;
            for service in (self.services)() {
                let version = version_of(service.version_name());
                let has_method = service.methods.iter().chain(service.timers).any(|own| own.name == method.name);
                if has_method && version < service.version {
                    check_version(method, arguments, version).map_err(invalid)?;
                }
            }
            Ok(())
        })
    }

    /// The methods that may change the state.
    fn commands(&self) -> impl Iterator<Item = &'static MethodDescriptor> {
        (self.services)()
            .into_iter()
            .flat_map(|service| service.methods)
            .copied()
            .filter(|method| !method.is_read_only())
    }

    /// What every voter must know before a leader writes it. That includes the tasks, for their outcomes.
    pub(super) fn command_names(&self) -> Vec<&'static str> {
        self.commands().map(|method| method.name).chain((self.tasks)().iter().flat_map(TaskType::names)).collect()
    }

    /// The commands, timers and tasks, each with its aliases.
    pub(super) fn pausable(&self) -> Vec<(&'static str, &'static [&'static str])> {
        let timers = (self.services)().into_iter().flat_map(|service| service.timers).copied();
        let tasks = (self.tasks)().into_iter().map(|task| task.method);
        self.commands().chain(timers).chain(tasks).map(|method| (method.name, method.aliases)).collect()
    }

    /// Names the variants that the arguments of commands can have, such as `stock.deliver to:South`.
    pub(super) fn variant_names(&self) -> Vec<String> {
        self.commands().chain(self.thens()).flat_map(|method| with_method(method, variants(method))).collect()
    }

    /// Names those that a valid call has.
    pub(super) fn variants_in(&self, command: &str) -> Result<Vec<String>, InvalidInput> {
        LoggedCall::read(command, |name, arguments| {
            let method = self.find_with_input(name)?;
            Ok(with_method(method, variants_in(method, arguments).map_err(invalid)?))
        })
    }

    pub(super) fn service_names(&self) -> Vec<&'static str> {
        (self.services)().iter().map(|service| service.name).collect()
    }

    /// The range of versions that each service can run, under the name that its version has in the log.
    pub(super) fn service_versions(&self) -> Vec<(&'static str, RangeInclusive<u32>)> {
        let versions = |service: &ServiceDescriptor| (service.version_name(), service.oldest..=service.version);
        (self.services)().into_iter().map(versions).collect()
    }

    /// The name of the first stream of events.
    pub(super) fn event_stream(&self) -> Option<&'static str> {
        event_streams_of((self.services)()).next()
    }
}

fn with_method(method: &MethodDescriptor, variants: Vec<String>) -> Vec<String> {
    variants.into_iter().map(|variant| format!("{} {variant}", method.name)).collect()
}

/// Turns the error of a check into that of a state machine.
pub(super) fn invalid(error: RpcError) -> InvalidInput {
    InvalidInput(error.message().to_owned())
}
