//! Tokens -> model: the parameters of a method.

use syn::{FnArg, Ident, Pat, PatType, PathSegment, Signature, Type, parse_quote};

use super::types::{Role, check_owned, is_plain_value, last_segment, owned, sized_form, stream_item, type_text};
use super::{Style, docs, is_computed_doc};
use crate::codegen::attributes::ParameterAttributes;
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::Parameter;

/// Parses the parameters after `self`, and removes their attributes. Returns those that make up the message, and
/// whether the method also takes a context: `&ApplyContext`, or the service's own context type `typed`.
pub(super) fn parameters(
    signature: &mut Signature,
    has_body: bool,
    style: Style,
    typed: Option<&Ident>,
    diagnostics: &mut Diagnostics,
) -> (Vec<Parameter>, bool) {
    let mut parameters = Vec::new();
    let mut has_context = false;
    // A stream from the caller must be the only parameter after `&self`.
    let may_be_stream = style == Style::Async && signature.inputs.len() == 2;
    for (place, input) in signature.inputs.iter_mut().enumerate() {
        let FnArg::Typed(input) = input else { continue };
        if style == Style::Replicated && is_context(&input.ty, typed) {
            has_context = true;
            if place != 1 {
                diagnostics.report(input, "the context comes right after `self`");
            }
            continue;
        }
        parameters.extend(parameter(input, has_body, style, may_be_stream, diagnostics));
    }
    (parameters, has_context)
}

/// Whether a parameter of a replicated method is what the node adds to a call, and not a part of the message.
/// `typed` is the name of the service's own context, if it has one.
pub(super) fn is_context(ty: &Type, typed: Option<&Ident>) -> bool {
    let Type::Reference(reference) = ty else { return false };
    last_segment(&reference.elem)
        .is_some_and(|segment| segment.ident == "ApplyContext" || Some(&segment.ident) == typed)
}

/// Types whose values differ from node to node.
const NONDETERMINISTIC_TYPES: &[&str] = &["Instant", "Rng", "StdRng", "SmallRng", "ThreadRng"];

/// The name of a type whose values differ from node to node, also behind a reference.
fn nondeterministic_type(ty: &Type) -> Option<&PathSegment> {
    match ty {
        Type::Reference(reference) => nondeterministic_type(&reference.elem),
        _ => last_segment(ty).filter(|segment| NONDETERMINISTIC_TYPES.iter().any(|name| segment.ident == name)),
    }
}

/// Parses one parameter and removes its attributes from the trait. `None` if it cannot be part of a message.
fn parameter(
    input: &mut PatType,
    has_body: bool,
    style: Style,
    may_be_stream: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Parameter> {
    let attributes = std::mem::take(&mut input.attrs);
    let ParameterAttributes { name, default, check, schema } = ParameterAttributes::parse(&attributes, diagnostics);
    if style == Style::Async
        && let Some(check) = &check
    {
        let message = "`check` is for replicated services: the method of any other service checks its arguments itself";
        diagnostics.report(check, message);
    }
    // A replicated method may borrow a parameter. The message holds the owned form, such as `String` for `&str`.
    let ty = match &*input.ty {
        Type::Reference(reference) if style == Style::Replicated && reference.mutability.is_none() => {
            owned(&reference.elem)
        }
        written => written.clone(),
    };
    if style == Style::Replicated
        && let Some(segment) = nondeterministic_type(&ty)
    {
        let message = format_args!(
            "`{}` differs from node to node: take `cx: &ApplyContext`, which has the time and random numbers of the \
             log",
            segment.ident
        );
        diagnostics.report(&ty, message);
        return None;
    }
    // `T`, if the parameter is an `RpcStream<T>`.
    let item = if may_be_stream { stream_item(&ty) } else { None };
    if item.is_some()
        && let Some(attribute) = attributes.first()
    {
        diagnostics.report(attribute, "each item of this stream is a whole message: describe the type of the items");
    }
    check_owned(item.unwrap_or(&ty), Role::Argument, diagnostics);
    // `check_owned` has reported `str` or `[T]`. It is replaced by its owned form, or the compiler would report it
    // again.
    let sized = sized_form(&ty);
    if let Some(sized) = &sized {
        *input.ty = sized.clone();
    }
    // The pattern must be a plain name. Rust allows `mut` before it only in a method with a body.
    match &*input.pat {
        Pat::Ident(pattern)
            if pattern.by_ref.is_none() && pattern.subpat.is_none() && (has_body || pattern.mutability.is_none()) =>
        {
            // Only the compiler knows the text of `#[doc = include_str!(..)]`, so it is passed on to the field.
            let computed_docs = attributes.iter().filter(|attribute| is_computed_doc(attribute)).cloned();
            Some(Parameter {
                mutability: pattern.mutability,
                ident: pattern.ident.clone(),
                ty: sized.unwrap_or(ty),
                written: (*input.ty).clone(),
                docs: docs(&attributes),
                name,
                default,
                check,
                schema: schema.into_iter().chain(computed_docs).collect(),
            })
        }
        pattern => {
            diagnostics.report(
                pattern,
                format_args!("a parameter needs a plain name, as in `args: {}`", type_text(&input.ty)),
            );
            // A trait method without a body cannot have patterns.
            *input.pat = parse_quote!(_);
            None
        }
    }
}

/// Whether the only parameter is the message itself. That is so if its type is one of the service's own, such as a
/// struct of arguments. A plain value, such as a string, becomes a field, so that further parameters can follow it one
/// day. A doc comment on a whole message is reported.
pub(super) fn is_message(parameters: &[Parameter], diagnostics: &mut Diagnostics) -> bool {
    // A wire name, a default or a `#[schemars]` attribute needs a field to apply to. `schema` also holds computed doc
    // comments, such as `#[doc = include_str!(..)]`, which do not count.
    let [Parameter { ident, ty, docs, name: None, default: None, schema, .. }] = parameters else { return false };
    let is_message = schema.iter().all(is_computed_doc) && !is_plain_value(ty);
    if is_message && !docs.is_empty() {
        let message = format_args!("`{ident}` is the whole message: document its type `{}` instead", type_text(ty));
        diagnostics.report(ident, message);
    }
    is_message
}
