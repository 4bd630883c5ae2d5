//! Which methods a token may call. The calls inside `rsm.submit` and `rsm.query` count under their own names.

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use traitwire::log::Excerpt;
use traitwire::{Call, Code, RpcError, RpcResult, ServiceDescriptor};

use crate::cli::token::MethodRights;
use crate::services::replicated::call::LoggedCall;
use crate::services::rsm::{QueryArgs, QueryBatchArgs, SubmitArgs, SubmitBatchArgs};

/// What a client needs to find the leader, and a console to show the cluster.
const FOR_ALL: [&str; 8] = [
    "rsm.open_session",
    "rsm.read_index",
    "rsm.status",
    "rsm.versions",
    "rsm.space",
    "rsm.overview",
    "member.list",
    "member.watch",
];

impl MethodRights {
    /// Refuses a call of the caller `name`, unless it may make it and all that are inside it.
    pub(super) fn check(&self, name: &str, call: &Call, services: &[&ServiceDescriptor]) -> RpcResult<()> {
        let method = call.descriptor.map_or(&*call.method, |method| method.name);
        let denied = |method: &str| {
            let message = format!("`{}` may not call `{}`", Excerpt(name), Excerpt(method));
            RpcError::new(Code::PermissionDenied, message).not_executed()
        };
        let allow = |method: &str| if self.allow(method, services) { Ok(()) } else { Err(denied(method)) };
        let inner: Vec<Box<RawValue>> = match method {
            "rsm.submit" => vec![read::<SubmitArgs>(call)?.command],
            "rsm.query" => vec![read::<QueryArgs>(call)?.question],
            "rsm.submit_batch" => read::<SubmitBatchArgs>(call)?.commands.into_iter().map(|it| it.command).collect(),
            "rsm.query_batch" => read::<QueryBatchArgs>(call)?.questions,
            _ if FOR_ALL.contains(&method) && !self.is_empty() => return Ok(()),
            _ => return allow(method),
        };
        inner.iter().try_for_each(|inner| {
            let parts = LoggedCall::parts(inner.get());
            allow(parts.map_err(|error| RpcError::invalid_argument(error.0))?.0)
        })
    }

    fn allow(&self, name: &str, services: &[&ServiceDescriptor]) -> bool {
        let find = |name: &str| services.iter().find_map(|service| Some((service, service.method(name)?)));
        let is_named = |name: &str| find(name).is_some_and(|(_, it)| self.methods.iter().any(|own| it.answers_to(own)));
        let Some((service, method)) = find(name).filter(|(service, _)| !service.is_internal) else { return false };
        // The store lists the services of its nodes among its own.
        let is_for_operators = ["member", "backup"].contains(&service.prefix);
        let is_followed = method.is_stream() && method.name.strip_suffix(".live").is_some_and(is_named);
        !is_for_operators && (self.command || (self.query && method.is_read_only()) || is_named(name) || is_followed)
    }
}

fn read<T: DeserializeOwned>(call: &Call) -> RpcResult<T> {
    let invalid = |error| RpcError::invalid_argument(format!("invalid arguments of `{}`: {error}", call.method));
    serde_json::from_slice(&call.arguments).map_err(invalid)
}
