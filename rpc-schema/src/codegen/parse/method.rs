//! Tokens -> model: one method.

use syn::ext::IdentExt;
use syn::{
    Attribute, FnArg, Ident, ImplItemFn, LitStr, PatType, Receiver, ReceiverKind, ReturnType, Safety, Signature,
    TraitItemFn, Type, parse_quote,
};

use super::output::{is_stream, output, plain_output, without_tonic};
use super::parameters::{is_message, parameters};
use super::types::{Role, check_owned, last_segment, owned, stream_item};
use super::{Owner, Style, docs, effects, is_computed_doc};
use crate::codegen::attributes::{MethodAttributes, is_rpc, reject_conditional, text_value};
use crate::codegen::cfg::cfgs;
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::{Method, Parameter, ParameterList, Stream, WireName};
use crate::codegen::names;
use crate::{Idempotency, ToolOffer};

/// Like [`parse`], for a method that the user has written. One that has errors and looks like a helper gets a single
/// error instead, since turning it into an RPC is rarely what its author wants.
pub(super) fn parse_member(
    index: usize,
    item: &mut TraitItemFn,
    owner: Owner<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<Method> {
    let before = diagnostics.count();
    let is_helper = owner.style == Style::Async && looks_like_helper(item);
    let parsed = parse(index, item, owner, diagnostics);
    if is_helper && parsed.is_none() {
        diagnostics.truncate(before);
        let name = &item.sig.ident;
        let service = owner.name;
        let message = format_args!(
            "every method of a service is an RPC, as in `async fn {name}(&self, ..) -> RpcResult<T>`: move a helper \
             into an extension trait, `trait {service}Ext: {service}` with \
             `impl<T: {service} + ?Sized> {service}Ext for T {{}}`"
        );
        diagnostics.report(name, message);
    }
    parsed
}

/// Whether a method has a body, no options, and a signature that is far from that of an RPC.
fn looks_like_helper(item: &TraitItemFn) -> bool {
    let signature = &item.sig;
    let returns_result = match &signature.output {
        ReturnType::Type(_, ty) => last_segment(ty).is_some_and(|name| name.ident.to_string().ends_with("Result")),
        ReturnType::Default => false,
    };
    let is_call = signature.asyncness.is_some() && signature.receiver().is_some() && returns_result;
    let is_generic = !signature.generics.params.is_empty();
    item.default.is_some() && !item.attrs.iter().any(is_rpc) && (!is_call || is_generic)
}

/// Parses a method and removes what does not belong on the emitted trait. `None` if the signature is invalid. Invalid
/// attributes are reported and otherwise ignored.
pub(super) fn parse(
    index: usize,
    item: &mut TraitItemFn,
    owner: Owner<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<Method> {
    let Owner { name: service, prefix, style, context } = owner;
    reject_conditional(&mut item.attrs, diagnostics);
    let attributes = MethodAttributes::parse(&item.attrs, diagnostics);
    item.attrs.retain(|attribute| !is_rpc(attribute));
    let deprecated = deprecation(&mut item.attrs, attributes.deprecated.as_ref(), diagnostics);
    let wire_name = wire_name(&item.sig.ident, attributes.name.as_ref(), prefix, diagnostics);

    let before = diagnostics.count();
    // For a method in the style of tonic, this returns the signature to write instead.
    if let Some(signature) = without_tonic(&item.sig) {
        let message = format_args!("messages and errors travel without tonic's wrappers: write `{signature}`");
        diagnostics.report(&item.sig.output, message);
        return None;
    }
    check_qualifiers(&mut item.sig, style, diagnostics);
    // Outside replicated services, every method counts as a command here. Its options may still make it read-only.
    let is_command = check_receiver(&item.sig, style, diagnostics);
    let has_body = item.default.is_some();
    let (parameters, has_context) = parameters(&mut item.sig, has_body, style, context, diagnostics);
    // `output` has the types of the reply and of the method's own error, or is `None` after a reported error.
    let (output, is_infallible) = match style {
        Style::Async => (output(&item.sig, diagnostics), false),
        Style::Replicated => plain_output(&item.sig, diagnostics),
    };
    let stream = attributes.stream(is_stream(&item.sig), diagnostics);
    // A stream from the caller cannot be sent again, so `retry`, `hedge` and `resume` are errors.
    if parameters.first().is_some_and(|only| stream_item(&only.ty).is_some()) {
        attributes.refuse_repeats(diagnostics);
    }
    if diagnostics.count() > before {
        return None;
    }
    // An error in `timer`, `live` or the context leaves the signature usable, so the method stays in the model.
    effects::check(&item.sig, &attributes, owner, is_command, diagnostics);
    // Its `live` and `tool` are then ignored, so that they cause no further errors.
    let is_valid = diagnostics.count() == before;
    let (reply, error) = output?;
    // The name of the struct for the parameters, unless the only one is the whole message.
    // A task always has one, since its `then` gets those members and one more.
    let has_struct = attributes.task.is_some() || !is_message(&parameters, diagnostics);
    let arguments = has_struct.then(|| names::arguments(service, &item.sig.ident));
    // If the only parameter is the whole message, `resume` names a field of it, which only the compiler can check.
    if arguments.is_some() && !has_resume_parameter(&item.sig, stream.as_ref(), &parameters, diagnostics) {
        return None;
    }
    let mut method = Method {
        index: proc_macro2::Literal::usize_unsuffixed(index),
        cfgs: cfgs(&item.attrs),
        docs: docs(&item.attrs),
        constant: names::constant(&item.sig.ident),
        item: item.clone(),
        wire_name,
        idempotency: if is_command { attributes.idempotency() } else { Idempotency::ReadOnly },
        detach: is_command && attributes.detach(),
        urgent: attributes.is_urgent(),
        aliases: attributes.aliases.clone(),
        timeout_ms: attributes.timeout_ms,
        retries: attributes.retries,
        hedge_ms: attributes.hedge_ms,
        deprecated,
        parameters: ParameterList { list: parameters, has_context, arguments },
        reply,
        stream,
        error,
        is_infallible,
        has_timer_option: attributes.timer.is_some() && style == Style::Replicated,
        is_live: attributes.live.is_some() && is_valid,
        frees_space: attributes.frees_space.is_some(),
        err_is_reply: attributes.err_is_reply.is_some(),
        tool: None,
        grpc_name: attributes.grpc.clone(),
        written: None,
    };
    check_replicated_options(&method, &attributes, style, diagnostics);
    if is_valid && let Some((option, is_opt_in)) = attributes.tool {
        check_tool(&method, &option, diagnostics);
        method.tool = Some(if is_opt_in { ToolOffer::OptIn } else { ToolOffer::Always });
    }
    Some(method)
}

/// Whether the method has the parameter that its `resume` names, if it has that option. Reports a missing one.
fn has_resume_parameter(
    signature: &syn::Signature,
    stream: Option<&Stream>,
    parameters: &[Parameter],
    diagnostics: &mut Diagnostics,
) -> bool {
    let Some(resume) = stream.and_then(|stream| stream.resume.as_ref()) else { return true };
    if parameters.iter().any(|parameter| parameter.ident == resume.argument) {
        return true;
    }
    let message = format_args!("`{}` has no parameter `{}` to continue from", signature.ident, resume.argument);
    diagnostics.report(&resume.argument, message);
    false
}

/// Reports `frees_space` and `err_is_reply` on a method that cannot have them.
fn check_replicated_options(
    method: &Method,
    attributes: &MethodAttributes,
    style: Style,
    diagnostics: &mut Diagnostics,
) {
    let is_query =
        method.item.sig.receiver().is_some_and(|receiver| matches!(receiver.kind, ReceiverKind::Reference(_, _, None)));
    if let Some(option) = &attributes.frees_space
        && (style == Style::Async || is_query)
    {
        diagnostics.report(option, "`frees_space` is for the `&mut self` methods of replicated services: remove it");
    }
    if let Some(option) = &attributes.err_is_reply
        && !method.is_infallible
    {
        let message =
            "`err_is_reply` is for a method of a replicated service that returns an alias of `Result`: remove it";
        diagnostics.report(option, message);
    }
}

/// Reports a method that cannot be a tool.
fn check_tool(method: &Method, option: &Ident, diagnostics: &mut Diagnostics) {
    /// The limit of the common model APIs, which is below that of the protocol.
    const NAME_BYTES_MAX: usize = 64;
    if method.stream.is_some() || method.input_item().is_some() {
        diagnostics.report(option, "a tool cannot take or return a stream: use a `Vec`, or remove `tool`");
    } else if method.docs.is_empty() && !method.item.attrs.iter().any(is_computed_doc) {
        diagnostics.report(option, "assistants choose a tool by its description: give the method a doc comment");
    } else if method.wire_name.text.len() > NAME_BYTES_MAX {
        let message = format_args!("a tool's name has at most {NAME_BYTES_MAX} characters: set a shorter `name`");
        diagnostics.report(option, message);
    }
}

/// Reports parameters of an implementation that are borrowed, which those of the trait never are. Only the methods of a
/// replicated service may borrow, and they are not `async`. After an error, it makes the types owned and replaces the
/// body, so that the compiler reports nothing more.
pub(super) fn check_implementation(method: &mut ImplItemFn, diagnostics: &mut Diagnostics) {
    if method.sig.asyncness.is_none() {
        return;
    }
    let before = diagnostics.count();
    for input in &mut method.sig.inputs {
        if let FnArg::Typed(PatType { ty, .. }) = input
            && let Type::Reference(reference) = &**ty
        {
            check_owned(ty, Role::Argument, diagnostics);
            let owned = owned(&reference.elem);
            **ty = owned;
        }
    }
    if diagnostics.count() > before {
        // The compiler would report what the body does with the borrowed value.
        method.block = parse_quote!({ ::core::unreachable!() });
        method.attrs.push(parse_quote!(#[allow(unused_variables)]));
    }
}

/// The whole name on the wire: the prefix, and `name` or the name of the method.
fn wire_name(method: &Ident, name: Option<&LitStr>, prefix: &str, diagnostics: &mut Diagnostics) -> WireName {
    let (bare, span) = match name {
        Some(name) => (name.value(), name.span()),
        None => (method.unraw().to_string(), method.span()),
    };
    if let Some(error) = names::wire_name_error(&bare) {
        let hint = if name.is_none() { "; choose another with `#[rpc(name = \"..\")]`" } else { "" };
        diagnostics.report_at(span, format_args!("{error}{hint}"));
    }
    let text = if prefix.is_empty() { bare } else { format!("{prefix}.{bare}") };
    WireName { text, span }
}

/// Why the method is deprecated, if it is. `said` is the value of `#[rpc(deprecated = "..")]`, for which this adds a
/// `#[deprecated]` to `attributes`. Either form thus gives Rust callers the compiler's warning, and all others a note
/// in the documents. Using both is reported.
fn deprecation(
    attributes: &mut Vec<Attribute>,
    said: Option<&LitStr>,
    diagnostics: &mut Diagnostics,
) -> Option<String> {
    let own = attributes.iter().find(|attribute| attribute.path().is_ident("deprecated"));
    match (own, said) {
        (Some(_), Some(said)) => {
            diagnostics.report(said, "`#[deprecated]` says the same: remove one of them");
            Some(said.value())
        }
        (Some(own), None) => Some(deprecation_note(own)),
        (None, Some(said)) => {
            attributes.push(parse_quote!(#[deprecated = #said]));
            Some(said.value())
        }
        (None, None) => None,
    }
}

/// The text in `#[deprecated = ".."]` or `#[deprecated(note = "..")]`. Without a text, it is the word "deprecated".
fn deprecation_note(attribute: &Attribute) -> String {
    let mut note = text_value(attribute, "deprecated");
    // Errors are ignored: a form without parentheses always fails here, and the compiler reports real syntax errors.
    let _ = attribute.parse_nested_meta(|meta| {
        let text: LitStr = meta.value()?.parse()?;
        if meta.path.is_ident("note") {
            note = Some(text.value());
        }
        Ok(())
    });
    note.unwrap_or_else(|| "deprecated".to_owned())
}

/// Reports a signature with `const`, `unsafe`, `extern`, `...`, generics or a `where` clause. A method must be `async`,
/// except in a replicated service, where it must not be. `const`, `...` and a forbidden `async` are also removed, so
/// that they cause no further errors.
fn check_qualifiers(signature: &mut Signature, style: Style, diagnostics: &mut Diagnostics) {
    let name = signature.ident.clone();
    if let Some(constness) = signature.constness.take() {
        diagnostics.report(constness, format_args!("an RPC cannot be `const`: write `async fn {name}`"));
    } else if style == Style::Replicated {
        if let Some(asyncness) = signature.asyncness.take() {
            let message = "a method of a replicated service cannot wait, because every node runs it: remove `async`";
            diagnostics.report(asyncness, message);
        }
    } else if signature.asyncness.is_none() {
        diagnostics.report(signature.fn_token, format_args!("an RPC must be `async`: write `async fn {name}`"));
    }
    if let Safety::Unsafe(unsafety) = &signature.safety {
        diagnostics.report(unsafety, "an RPC cannot be `unsafe`");
    }
    if let Some(abi) = &signature.abi {
        diagnostics.report(abi, "an RPC cannot have an `extern` calling convention");
    }
    if let Some(variadic) = signature.variadic.take() {
        diagnostics.report(variadic.dots, "an RPC cannot be variadic: take a `Vec`");
    }
    if !signature.generics.params.is_empty() {
        let message = "an RPC cannot be generic: its schemas describe concrete types";
        diagnostics.report(&signature.generics.params, message);
    }
    if let Some(clause) = &signature.generics.where_clause {
        diagnostics.report(clause, "an RPC cannot have a `where` clause");
    }
}

/// Checks the receiver. Returns whether the method may change state.
fn check_receiver(signature: &Signature, style: Style, diagnostics: &mut Diagnostics) -> bool {
    let reason = match style {
        Style::Async => "an RPC must take `&self`, because calls run concurrently",
        Style::Replicated => "a command takes `&mut self`, and a query takes `&self`",
    };
    match signature.receiver() {
        // `&self`. In a replicated service that makes a query, and in any other it is the only valid receiver.
        Some(Receiver { kind: ReceiverKind::Reference(_, None, None), .. }) => return style == Style::Async,
        // `&mut self`. Like the arm above, this does not match a receiver with a lifetime.
        Some(Receiver { kind: ReceiverKind::Reference(_, None, Some(_)), .. }) if style == Style::Replicated => {}
        Some(receiver) => diagnostics.report(receiver, reason),
        None => diagnostics.report(&signature.ident, format_args!("{reason}: `{}` has no `self`", signature.ident)),
    }
    true
}
