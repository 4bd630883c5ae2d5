//! Runs the command of a caller within the limits of a node, and once for its idempotency key or its id.

use serde_json::value::RawValue;
use traitwire::{Bytes, CallContext, Idempotency, MethodDescriptor, OrInternal, RpcError, RpcResult};
use traitwire_raft_client::client::command_id::CommandId;
use traitwire_raft_client::replicated::call::{read_outcome, write_outcome};

use super::LocalNode;
use super::seen::Moment;
use crate::access::caller_name;
use crate::rsm::TIMERS_MAX;
use crate::rsm::idempotency::{KEY_BYTES_DEFAULT, LoggedKey, limit_for};
use crate::rsm::runner::Step;
use crate::services::replicated::key_header;
use crate::services::replicated::retries;

impl LocalNode {
    /// Runs the command of the current call, or replays the reply that is kept for its idempotency key. Of all
    /// copies with one `id`, at most one runs.
    pub(super) fn submit(
        &self,
        descriptor: &MethodDescriptor,
        arguments: &str,
        id: Option<CommandId>,
    ) -> RpcResult<Bytes> {
        let method = descriptor.name;
        let context = CallContext::current();
        // gRPC clients mark their own retries, which would run a method that is not idempotent a second time.
        let is_unsafe_retry =
            descriptor.idempotency == Idempotency::None && context.as_ref().is_some_and(retries::is_retry);
        let key = match &context {
            Some(context) => self.idempotency_key(context, method, arguments)?,
            None => None,
        };
        // A method with `#[rpc(frees_space)]` may exceed the limits on keys and timers below.
        let frees_space = || (self.methods.frees_space)(method);
        let caller = key.and_then(|_| caller_name::current(&self.cluster));
        let mut locked = self.lock_current();
        let now_ms = locked.time_ms;
        if let Some(key) = key
            && let Some(context) = context
        {
            // This frees the memory of keys that have expired.
            locked.keys.free(now_ms);
            if let Some(outcome) = locked.keys.find(key, now_ms)? {
                key_header::announce_stored_reply(&context);
                let stored = read_outcome(RawValue::from_string(outcome).or_internal()?);
                return stored.map_err(|error| error.replayed_if(true));
            }
            // The key is new, and is refused if its caller has no room for it.
            locked.keys.check_room(caller.as_deref(), limit_for(KEY_BYTES_DEFAULT, frees_space()), now_ms)?;
        } else if is_unsafe_retry && locked.recent.may_contain(arguments) {
            // A recent command had the same arguments, and may have been the first attempt.
            return Err(retries::refusal());
        }
        if self.effects.is_full() && !frees_space() {
            let message = format!("{TIMERS_MAX} timers are pending, which is the limit");
            return Err(RpcError::resource_exhausted(message).not_executed());
        }
        // This is the last refusal, so that only the ids of commands that run are remembered. Those include a command
        // that the method rejects: a late copy might otherwise succeed, after the caller has learned of the failure.
        if let Some(id) = id {
            // Callers compare this time with their own, so `advance` must not move it.
            let now = Moment { revision: locked.revision, time: self.began_at.elapsed() };
            locked.seen.admit(id, now)?;
        }
        locked.recent.note(arguments, now_ms);
        let result = self.run(&mut locked, Step::Command, method, arguments);
        if let Some(key) = key {
            locked.keys.keep(key, caller.as_deref(), now_ms, &write_outcome(method, result.clone()));
        }
        result.map(Bytes::from).map_err(|error| error.settled_if(key.is_some()))
    }

    /// The idempotency key of a call, tied to its caller, its method and its arguments.
    fn idempotency_key(&self, context: &CallContext, method: &str, arguments: &str) -> RpcResult<Option<LoggedKey>> {
        let Some(header) = self.key_rules.find(context, method, arguments)? else { return Ok(None) };
        // `bind` returns `None` for a query, which needs no key.
        let Some(bound) = self.key_rules.bind(header, method, arguments) else { return Ok(None) };
        let caller = caller_name::current(&self.cluster);
        Ok(Some(LoggedKey::new(caller.as_deref(), &bound.key)))
    }
}
