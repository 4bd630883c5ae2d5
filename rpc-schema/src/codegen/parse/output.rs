//! Tokens -> model: what a method returns.

use proc_macro2::Span;
use syn::{FnArg, PatType, ReturnType, Signature, Type, parse_quote};

use super::types::{Role, check_owned, last_segment, segment_types, stream_item, type_text};
use crate::codegen::diagnostics::Diagnostics;

/// Parses the return type into the type of the reply (or of the items of its stream) and the method's own error type,
/// if any. Reports it and returns `None` unless it is `RpcResult<T>` or `Result<T, E>`.
pub(super) fn output(signature: &Signature, diagnostics: &mut Diagnostics) -> Option<(Type, Option<Type>)> {
    let ReturnType::Type(_, ty) = &signature.output else {
        let end: Span = signature.paren_token.span.close();
        diagnostics.report_at(end, "an RPC can always fail: return `RpcResult<()>`");
        return None;
    };
    let (name, types) = result_types(ty);
    let message = match (name.as_deref(), &types[..]) {
        (Some("RpcResult"), [reply]) | (Some("Result"), [reply, _]) => {
            // Of an `RpcStream<T>`, the reply is `T`. `check_owned` reports what cannot be part of a message.
            let reply = stream_item(reply).unwrap_or(reply);
            check_owned(reply, Role::Reply, diagnostics);
            // `Result<T, RpcError>` is the same as `RpcResult<T>`: the method has no error of its own.
            let own =
                types.get(1).filter(|error| last_segment(error).is_none_or(|segment| segment.ident != "RpcError"));
            if let Some(error) = own {
                check_owned(error, Role::Error, diagnostics);
            }
            return Some((reply.clone(), own.cloned()));
        }
        (Some("Result"), [reply]) => {
            let reply = type_text(reply);
            format!("the error type is missing: write `RpcResult<{reply}>` or `Result<{reply}, YourError>`")
        }
        (Some("RpcResult"), _) => {
            "`RpcResult` takes one type: for an error of your own, write `Result<T, YourError>`".to_owned()
        }
        (Some(alias), _) if alias.ends_with("Result") => format!(
            "`#[service]` cannot see what the alias `{alias}` stands for: write `RpcResult<T>` or \
             `Result<T, YourError>`"
        ),
        _ => format!("an RPC can always fail: return `RpcResult<{0}>` instead of `{0}`", type_text(ty)),
    };
    diagnostics.report(ty, message);
    None
}

/// Whether the reply is a stream.
pub(super) fn is_stream(signature: &Signature) -> bool {
    let ReturnType::Type(_, ty) = &signature.output else { return false };
    let (_, types) = result_types(ty);
    types.first().is_some_and(|reply| stream_item(reply).is_some())
}

/// The signature to suggest for a method in the style of tonic, such as
/// `async fn greet(&self, request: Request<Hello>) -> Result<Response<Greeting>, Status>`. `None` for any other method.
pub(super) fn without_tonic(signature: &Signature) -> Option<String> {
    let ReturnType::Type(_, output) = &signature.output else { return None };
    let (name, types) = result_types(output);
    let (Some("Result"), [reply, error]) = (name.as_deref(), &types[..]) else { return None };
    if last_segment(error)?.ident != "Status" {
        return None;
    }
    // The text of `T`, if `ty` is `wrapper<T>`.
    let unwrapped = |ty: &Type, wrapper: &str| {
        let (name, types) = result_types(ty);
        match (name.as_deref(), &types[..]) {
            (Some(name), [inner]) if name == wrapper => Some(type_text(inner)),
            _ => None,
        }
    };
    let reply = unwrapped(reply, "Response")?;
    let parameters = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(PatType { pat, ty, .. }) => {
            let ty = unwrapped(ty, "Request").unwrap_or_else(|| type_text(ty));
            Some(format!(", {}: {ty}", quote::ToTokens::to_token_stream(pat)))
        }
        FnArg::Receiver(_) => None,
    });
    Some(format!("async fn {}(&self{}) -> RpcResult<{reply}>", signature.ident, parameters.collect::<String>()))
}

/// Parses the return type of a method of a replicated service, which need not be a result. Returns the types of the
/// reply and of the method's own error (`None` after reporting an invalid return type), and whether the method returns
/// its reply alone.
pub(super) fn plain_output(
    signature: &Signature,
    diagnostics: &mut Diagnostics,
) -> (Option<(Type, Option<Type>)>, bool) {
    let ReturnType::Type(_, ty) = &signature.output else { return (Some((parse_quote!(()), None)), true) };
    if is_stream(signature) || stream_item(ty).is_some() {
        diagnostics.report(ty, "a method of a replicated service returns at once, and cannot return a stream");
        return (None, false);
    }
    let (name, _) = result_types(ty);
    if matches!(name.as_deref(), Some("Result" | "RpcResult")) {
        return (output(signature, diagnostics), false);
    }
    check_owned(ty, Role::Reply, diagnostics);
    (Some(((**ty).clone(), None)), true)
}

/// The name and the type arguments of a type, if it is a path.
fn result_types(ty: &Type) -> (Option<String>, Vec<Type>) {
    let Some(segment) = last_segment(ty) else { return (None, Vec::new()) };
    (Some(segment.ident.to_string()), segment_types(&segment.arguments).cloned().collect())
}
