//! Which methods a token may call. The calls inside `rsm.submit` and `rsm.query` count under their own names.

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use traitwire::log::Excerpt;
use traitwire::{Call, Code, RpcError, RpcResult, ServiceDescriptor};
use traitwire_raft_client::replicated::call::LoggedCall;

use crate::cli::token::MethodPermissions;
use crate::services::rsm::{QueryArgs, QueryBatchArgs, SubmitArgs, SubmitBatchArgs};

/// What a client needs to find the leader, and a console to show the cluster.
const FOR_ALL: [&str; 7] =
    ["rsm.open_session", "rsm.read_index", "rsm.status", "rsm.versions", "rsm.overview", "member.list", "member.watch"];

/// The methods that carry other calls, whose permissions decide.
const WRAPPERS: [&str; 4] = ["rsm.submit", "rsm.query", "rsm.submit_batch", "rsm.query_batch"];

impl MethodPermissions {
    /// Refuses a call that these permissions do not allow. For `rsm.submit`, `rsm.query` and their batches, the calls
    /// inside them decide, and all must be allowed. `name` is that of the caller, for the error.
    pub(super) fn check(&self, name: &str, call: &Call, services: &[&ServiceDescriptor]) -> RpcResult<()> {
        let method = call.descriptor.map_or(&*call.method, |method| method.name);
        let denied = |method: &str| {
            let message = format!("`{}` may not call `{}`", Excerpt(name), Excerpt(method));
            RpcError::new(Code::PermissionDenied, message).not_executed()
        };
        let require = |method: &str| if self.allows(method, services) { Ok(()) } else { Err(denied(method)) };
        let inner_calls: Vec<Box<RawValue>> = match method {
            "rsm.submit" => vec![read::<SubmitArgs>(call)?.command],
            "rsm.query" => vec![read::<QueryArgs>(call)?.question],
            "rsm.submit_batch" => {
                read::<SubmitBatchArgs>(call)?.commands.into_iter().map(|submitted| submitted.command).collect()
            }
            "rsm.query_batch" => read::<QueryBatchArgs>(call)?.questions,
            // Any token that may call some method also needs these. One without such permissions gets none of them.
            _ if FOR_ALL.contains(&method) && !self.is_empty() => return Ok(()),
            _ => return require(method),
        };
        for inner in &inner_calls {
            // An inner call is `{"METHOD":ARGUMENTS}`, and these two are its parts.
            let parts = LoggedCall::parts(inner.get()).map_err(|error| RpcError::invalid_argument(error.0))?;
            let inner_method = parts.0;
            require(inner_method)?;
        }
        Ok(())
    }

    /// Whether a token that lists this method may then call it.
    pub(in crate::cli) fn can_grant(name: &str, services: &[&ServiceDescriptor]) -> bool {
        let listing = Self { methods: vec![name.to_owned()], ..Self::default() };
        listing.allows(name, services) || FOR_ALL.contains(&name) || WRAPPERS.contains(&name)
    }

    /// Whether the method with this name may be called. Unknown methods and those of nodes and operators may not.
    fn allows(&self, name: &str, services: &[&ServiceDescriptor]) -> bool {
        let found = services.iter().find_map(|service| Some((service, service.method(name)?)));
        let Some((service, method)) = found else { return false };
        // `services` may include these, because the key-value store lists them among its own.
        let is_for_operators = ["member", "backup", "backup.state"].contains(&service.prefix);
        if service.is_internal || is_for_operators {
            return false;
        }
        // `command` allows all methods, and `query` those that only read.
        let is_allowed_by_kind = self.command || (self.query && method.is_read_only());
        if is_allowed_by_kind || self.lists(name, services) {
            return true;
        }
        // The permission for a query includes its live stream.
        method.is_stream() && method.name.strip_suffix(".live").is_some_and(|query| self.lists(query, services))
    }

    /// Whether `methods` has the method with this name, under any of its names.
    fn lists(&self, name: &str, services: &[&ServiceDescriptor]) -> bool {
        let Some(method) = services.iter().find_map(|service| service.method(name)) else { return false };
        self.methods.iter().any(|listed| method.answers_to(listed))
    }
}

/// Parses the arguments of a call.
fn read<T: DeserializeOwned>(call: &Call) -> RpcResult<T> {
    let invalid = |error| RpcError::invalid_argument(format!("invalid arguments of `{}`: {error}", call.method));
    serde_json::from_slice(&call.arguments).map_err(invalid)
}
