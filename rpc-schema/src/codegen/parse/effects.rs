//! Checks the methods of a service that have to do with timers, live queries or the typed context.

use syn::{FnArg, Ident, ReturnType, Signature, Type};

use super::Owner;
use super::Style;
use super::parameters::is_context;
use super::types::{last_segment, segment_types};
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
/// - A `timer` is a command of a replicated service that passes [`check_run_by_node`].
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
        if !is_replicated {
            diagnostics.report(timer, "only a replicated service has timers: add `replicated` to `#[service]`");
        } else if !is_command {
            diagnostics.report(timer, "a timer runs as a command: take `&mut self`");
        } else {
            check_run_by_node("a timer", signature, attributes, diagnostics);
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

/// Reports an option for clients, or a reply, on a timer or a `then`. `kind` says which of those it is.
pub(super) fn check_run_by_node(
    kind: &str,
    signature: &Signature,
    attributes: &MethodAttributes,
    diagnostics: &mut Diagnostics,
) {
    if let Some(other) = attributes.names.iter().find(|name| !TIMER_OPTIONS.iter().any(|option| *name == option)) {
        diagnostics.report(other, format_args!("no client calls {kind}: remove `{other}`"));
    } else if let ReturnType::Type(_, reply) = &signature.output
        && !is_empty_result(reply)
    {
        let message =
            format_args!("nobody waits for the reply of {kind}: return nothing or `Result<(), E>`, and emit an event");
        diagnostics.report(reply, message);
    }
}

/// Whether a type is `Result<(), E>` or `RpcResult<()>`.
fn is_empty_result(ty: &Type) -> bool {
    let Some(segment) = last_segment(ty) else { return false };
    let is_empty = matches!(segment_types(&segment.arguments).next(), Some(Type::Tuple(unit)) if unit.elems.is_empty());
    is_empty && (segment.ident == "Result" || segment.ident == "RpcResult")
}
