//! Replicated services without their type, so that what serves them is compiled once for all of them.

use std::ops::RangeInclusive;

use traitwire::codegen::{text, unknown_method, usual_form};
use traitwire::{Bytes, MethodDescriptor, RpcError, RpcResult, ServiceDescriptor};

use super::{Replicated, event_streams_of};
use crate::rsm::InvalidInput;
use crate::services::replicated::call::LoggedCall;

/// The functions of [`Replicated`] that need no state.
pub(super) struct Methods {
    pub(super) services: fn() -> Vec<&'static ServiceDescriptor>,
    pub(super) method: fn(&str) -> Option<&'static MethodDescriptor>,
    pub(super) frees_space: fn(&str) -> bool,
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
                check: R::check,
                parameter: R::parameter,
            }
        }
    }

    /// The method with this name, or the error for its caller.
    pub(super) fn find(&self, name: &str) -> RpcResult<&'static MethodDescriptor> {
        (self.method)(name).ok_or_else(|| self.unknown(name))
    }

    pub(super) fn unknown(&self, name: &str) -> RpcError {
        unknown_method(&(self.services)(), name)
    }

    /// Checks the arguments of a call, and returns them in the form that every release reads from a log.
    pub(super) fn checked(&self, method: &MethodDescriptor, arguments: Bytes) -> RpcResult<Bytes> {
        let json = text(&arguments)?;
        let Err(error) = (self.check)(method.name, json) else { return Ok(arguments) };
        let usual = usual_form(method, (self.parameter)(method.name), json);
        let usual = usual.filter(|usual| (self.check)(method.name, usual).is_ok());
        usual.map(|usual| Bytes::copy_from_slice(usual.as_bytes())).ok_or(error)
    }

    /// Checks a call in the form of the log, and returns the name of its method.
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

    pub(super) fn command_names(&self) -> Vec<&'static str> {
        let methods = (self.services)().into_iter().flat_map(|service| service.methods);
        methods.filter(|method| !method.is_read_only()).map(|method| method.name).collect()
    }

    pub(super) fn service_names(&self) -> Vec<&'static str> {
        (self.services)().iter().map(|service| service.name).collect()
    }

    pub(super) fn service_versions(&self) -> Vec<(&'static str, RangeInclusive<u32>)> {
        let versions = |service: &ServiceDescriptor| {
            let extensions = service.extensions();
            (service.version_name(), extensions.oldest()..=extensions.version())
        };
        (self.services)().into_iter().map(versions).collect()
    }

    /// The name of the first stream of events.
    pub(super) fn event_stream(&self) -> Option<&'static str> {
        event_streams_of((self.services)()).next()
    }
}

pub(super) fn invalid(error: RpcError) -> InvalidInput {
    InvalidInput(error.message().to_owned())
}
