//! Passes a live stream through the layers (middleware) under the name of its query, so that a guard of `staff.wages`
//! also holds for `staff.wages.live`.
//!
//! The query really runs inside the layers, once, because a layer may read or keep its reply. Later answers pass no
//! layer. So the stream opens only if the layers pass the query on, and leave its answer as it is.

use traitwire::codegen::WrappedLayers;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, CallContext, Code, MethodDescriptor, RpcError, RpcResult};

use super::methods::Methods;

/// What a live stream asks, and on whose behalf.
pub(super) struct Admitted {
    pub(super) arguments: Bytes,
    /// It names the caller, whom a layer may recognize only under the name of the query.
    pub(super) context: CallContext,
}

/// Admits the live stream of `query`, whose own call has passed the layers with these checked `arguments`.
/// `answer_query` runs the query itself.
///
/// # Errors
/// That of a layer or of the query, or `permission_denied` if the stream would show what the query does not.
pub(super) async fn admit_live<F: Future<Output = RpcResult<Bytes>> + Send>(
    methods: &Methods,
    query: &'static MethodDescriptor,
    arguments: Bytes,
    answer_query: impl Fn(Bytes) -> F + Send + Sync,
) -> RpcResult<Admitted> {
    let Some(layers) = WrappedLayers::current() else {
        return Ok(Admitted { arguments, context: CallContext::current().unwrap_or_default() });
    };
    // A layer that rewrites the arguments under both names must not get its own result.
    let sent = layers.stream_arguments().unwrap_or_else(|| arguments.clone());
    let answered = &Mutex::new(None);
    let answer_query = &answer_query;
    let run_query = |call: Call| async move {
        if call.descriptor.is_none_or(|method| method.name != query.name) {
            return Err(refusal(query));
        }
        let checked = methods.checked(query, call.arguments.clone())?;
        let answer = answer_query(checked).await?;
        *answered.lock() = Some((call, answer.clone()));
        Ok(answer)
    };
    let reply = layers.run(Call::new(query.name, sent.clone()), methods.method, run_query).await?;
    let Some((passed, answer)) = answered.lock().take() else { return Err(refusal(query)) };
    if reply != answer {
        return Err(refusal(query));
    }
    let context = CallContext::from(&passed);
    // A guard may confine its caller by rewriting the arguments, so those of the query count if they have changed.
    let arguments = if passed.arguments == sent { arguments } else { methods.checked(query, passed.arguments)? };
    Ok(Admitted { arguments, context })
}

fn refusal(query: &MethodDescriptor) -> RpcError {
    let name = query.name;
    let message =
        format!("a layer answers `{name}` itself or changes its answer, so it has no live stream: call `{name}`");
    RpcError::new(Code::PermissionDenied, message).not_executed()
}
