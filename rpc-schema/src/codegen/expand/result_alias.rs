//! The methods of a replicated service whose return type is not spelt `Result`, but may be an alias of it. Only the
//! compiler knows, so the generated code asks it: see `traitwire::codegen::Reply`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::ReturnType;
use syn::spanned::Spanned;

use crate::codegen::model::{Method, Service};

/// Whether the method may return an alias of `Result`.
pub(super) fn is_possible(method: &Method) -> bool {
    // A generated stream has the signature of its query.
    method.is_infallible && method.stream.is_none() && matches!(method.item.sig.output, ReturnType::Type(..))
}

/// The methods that may return one, and do not say that this is meant.
fn unconfirmed(service: &Service) -> impl Iterator<Item = &Method> {
    service.methods.iter().filter(|method| is_possible(method) && !method.err_is_reply)
}

/// The return type of a method. Naming it as it is written would repeat any warning about it.
fn reply(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let methods = &service.names.methods;
    let index = &method.index;
    quote! { <#methods as #runtime::codegen::Method<#index>>::Reply }
}

/// An item that makes the compiler warn at each return type that is an alias of `Result`. It does so through a
/// deprecated constant, so it lacks the `allow(deprecated)` of all other items.
pub(super) fn warnings(service: &Service) -> Option<TokenStream> {
    let runtime = &service.runtime;
    let warning = |method: &Method| {
        let cfgs = &method.cfgs;
        let reply = reply(service, method);
        let constant = quote_spanned! { method.reply.span() => ALIAS_OF_RESULT };
        quote! { #(#cfgs)* let () = #runtime::codegen::Reply::<#reply>::#constant; }
    };
    let warnings: Vec<_> = unconfirmed(service).map(warning).collect();
    if warnings.is_empty() {
        return None;
    }
    Some(quote! {
        const _: () = {
            #[allow(unused_imports)]
            use #runtime::codegen::PlainReply as _;
            #(#warnings)*
        };
    })
}

/// The function `returns_alias_of_result` of the trait `Replicated`, by which `check` repeats that warning.
pub(super) fn for_check(service: &Service) -> Option<TokenStream> {
    let runtime = &service.runtime;
    let arm = |method: &Method| {
        let cfgs = &method.cfgs;
        let name = &method.wire_name.text;
        let reply = reply(service, method);
        quote! { #(#cfgs)* #name => #runtime::codegen::Reply::<#reply>::IS_RESULT, }
    };
    let arms: Vec<_> = unconfirmed(service).map(arm).collect();
    if arms.is_empty() {
        return None;
    }
    Some(quote! {
        fn returns_alias_of_result(method: &str) -> bool {
            #[allow(unused_imports)]
            use #runtime::codegen::PlainReply as _;
            match method {
                #(#arms)*
                _ => false,
            }
        }
    })
}

/// Runs a command of an atomic service, with a savepoint if it returns an alias of `Result`. `arguments` are those of
/// the function `atomically`.
pub(super) fn atomically(service: &Service, method: &Method, arguments: &TokenStream) -> TokenStream {
    let reply = reply(service, method);
    quote! {
        {
            #[allow(unused_imports)]
            use ::traitwire_raft::replicated::CannotFail as _;
            ::traitwire_raft::replicated::Returning::<#reply>::atomically(#arguments)
        }
    }
}
