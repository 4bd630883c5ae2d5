//! Checks the methods of a service that have to do with timers, live queries or the typed context.

use syn::{FnArg, Ident, ReturnType, Signature, Type};

use super::Owner;
use super::Style;
use super::parameters::is_context;
use crate::codegen::attributes::MethodAttributes;
use crate::codegen::diagnostics::Diagnostics;

/// The options that a timer can have.
const TIMER_OPTIONS: [&str; 3] = ["timer", "name", "aliases"];

/// Whether a method that takes a context takes the typed one.
pub(in crate::codegen) fn takes_typed_context(signature: &Signature, typed: &Ident) -> bool {
    // With a name, `is_context` accepts that type and `ApplyContext`. With `None`, it accepts only `ApplyContext`.
    let is_typed = |ty: &Type| is_context(ty, Some(typed)) && !is_context(ty, None);
    // The context is the parameter after `self`.
    matches!(signature.inputs.iter().nth(1), Some(FnArg::Typed(input)) if is_typed(&input.ty))
}

/// Reports at most one violation of these rules:
///
/// - A `timer` is a command of a replicated service, without a reply and without options for clients.
/// - A `live` method is a query of a replicated service.
/// - A query does not take the typed context, such as `&JobsContext`, which emits events and sets timers.
pub(super) fn check(
    signature: &Signature,
    attributes: &MethodAttributes,
    owner: Owner<'_>,
    is_command: bool,
    diagnostics: &mut Diagnostics,
) {
    let is_replicated = owner.style == Style::Replicated;
    if let Some(timer) = &attributes.timer {
        let other = attributes.names.iter().find(|name| !TIMER_OPTIONS.iter().any(|option| *name == option));
        if !is_replicated {
            diagnostics.report(timer, "only a replicated service has timers: add `replicated` to `#[service]`");
        } else if !is_command {
            diagnostics.report(timer, "a timer runs as a command: take `&mut self`");
        } else if let Some(other) = other {
            diagnostics.report(other, format_args!("no client calls a timer: remove `{other}`"));
        } else if let ReturnType::Type(_, reply) = &signature.output {
            diagnostics.report(reply, "nobody waits for the reply of a timer: return nothing, and emit an event");
        }
    } else if let Some(live) = &attributes.live
        && (!is_replicated || is_command)
    {
        let message = if is_replicated {
            "only a query can be followed: take `&self`, or remove `live`"
        } else {
            "only a replicated service has live queries: return `RpcResult<RpcStream<T>>` instead"
        };
        diagnostics.report(live, message);
    } else if !is_command && owner.context.is_some_and(|typed| takes_typed_context(signature, typed)) {
        diagnostics.report(&signature.inputs[1], "a query has no effects: take `&ApplyContext`");
    }
}
