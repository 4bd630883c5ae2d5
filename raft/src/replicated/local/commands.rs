//! Runs the command of a caller within the limits of a node, and once for its idempotency key.

use serde_json::value::RawValue;
use traitwire::{Bytes, CallContext, Idempotency, MethodDescriptor, OrInternal, RpcError, RpcResult};

use super::Shared;
use crate::access::caller_name;
use crate::rsm::TIMERS_MAX;
use crate::rsm::idempotency::{KEY_BYTES_DEFAULT, LoggedKey};
use crate::services::replicated::call::{read_outcome, write_outcome};
use crate::services::replicated::key_header::{self, KeyHeader};
use crate::services::replicated::retries;

impl Shared {
    pub(super) fn submit(&self, descriptor: &MethodDescriptor, arguments: &str) -> RpcResult<Bytes> {
        let (method, context) = (descriptor.name, CallContext::current());
        let is_unsafe_retry =
            descriptor.idempotency == Idempotency::None && context.as_ref().is_some_and(retries::is_retry);
        let key = context.as_ref().map_or(Ok(None), KeyHeader::read)?;
        let key = key.and_then(|key| self.key_rules.bind(key, method, arguments));
        let key = key.map(|key| LoggedKey::new(caller_name::current(&self.cluster).as_deref(), &key));
        let mut inner = self.now();
        let (now_ms, frees_space) = (inner.time_ms, || (self.methods.frees_space)(method));
        if let Some((key, context)) = key.zip(context) {
            inner.keys.free(now_ms);
            if let Some(outcome) = inner.keys.find(key, now_ms)? {
                key_header::mark_replay(&context);
                return read_outcome(RawValue::from_string(outcome).or_internal()?);
            }
            inner.keys.usage().check_room(KEY_BYTES_DEFAULT, frees_space)?;
        } else if is_unsafe_retry && inner.recent.may_contain(arguments) {
            return Err(retries::refusal());
        }
        if self.effects.is_full() && !frees_space() {
            let message = format!("{TIMERS_MAX} timers are pending, which is the limit");
            return Err(RpcError::resource_exhausted(message).not_executed());
        }
        inner.recent.note(arguments, now_ms);
        let result = self.run(&mut inner, Some(&self.cluster), method, arguments);
        if let Some(key) = key {
            inner.keys.keep(key, now_ms, &write_outcome(method, result.clone()));
        }
        result.map(Bytes::from)
    }
}
