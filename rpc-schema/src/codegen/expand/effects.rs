//! The typed context of a replicated service with timers, tasks or events.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::{Ident, Signature};

use super::methods::{message, parameters, turbofish};
use crate::Idempotency;
use crate::codegen::model::{Method, Parameter, Service};
use crate::codegen::names;
use crate::codegen::parse::takes_typed_context;

/// Generates the typed context, such as `JobsContext`, through which commands emit events and set timers. A service
/// with neither gets at most a hint, if one of its methods takes such a context all the same.
pub(super) fn context(service: &Service) -> Option<TokenStream> {
    let Some(context) = &service.context else { return missing_context(service) };
    let visibility = &service.visibility;
    let plain = quote! { ::traitwire_raft::rsm::ApplyContext };
    let docs =
        format!(" The context of a command of [`{}`]: an `ApplyContext`, and its effects.", service.names.service);
    let emit = emit(service);
    let timers = timers(service, context);
    let quiet = super::quiet();
    Some(quote! {
        #[doc = #docs]
        #quiet
        #[derive(::core::fmt::Debug)]
        #visibility struct #context(#plain);

        #[automatically_derived]
        impl ::core::convert::From<#plain> for #context {
            fn from(cx: #plain) -> Self {
                Self(cx)
            }
        }

        #[automatically_derived]
        impl ::core::ops::Deref for #context {
            type Target = #plain;

            fn deref(&self) -> &#plain {
                &self.0
            }
        }

        #emit
        #timers
    })
}

/// Wraps the expression `call` so that its `cx` is the typed context, if a method with this signature takes that.
/// Otherwise returns `call` as it is, and `cx` stays the plain `ApplyContext`.
pub(super) fn with_context(service: &Service, signature: &Signature, call: TokenStream) -> TokenStream {
    match service.context.as_ref().filter(|typed| takes_typed_context(signature, typed)) {
        Some(context) => quote! { cx.lend(|cx: &#context| #call) },
        None => call,
    }
}

/// The method `emit` of the typed context, if the service has events.
fn emit(service: &Service) -> Option<TokenStream> {
    let event = service.events.as_ref()?;
    let context = service.context.as_ref()?;
    let Service { ident, visibility, .. } = service;
    let stub = &service.names.stub;
    let calls = &service.names.calls;
    let state = names::unused("S", &quote! { #ident #event });
    let quiet = super::quiet();
    // The stream is missing if another method has its name.
    let has_stream = service.methods.iter().any(|method| method.stream.is_some() && method.ident() == "events");
    let body = has_stream.then(|| quote! { self.0.emit_event(#stub::EVENTS, &event); });
    Some(quote! {
        #quiet
        #[allow(unused_variables)]
        impl #context {
            /// Adds an event to the stream of the service. Subscribers get it once the command has returned.
            #visibility fn emit(&self, event: #event) {
                #body
            }
        }

        #[automatically_derived]
        impl<#state: #ident + ::traitwire_raft::rsm::Snapshot> ::traitwire_raft::replicated::Emits for #calls<#state> {
            type Event = #event;
        }
    })
}

/// The type whose methods set timers, and the method `timer` of the typed context, if the service has timers.
fn timers(service: &Service, context: &Ident) -> Option<TokenStream> {
    let Service { ident, visibility, .. } = service;
    let timers = format_ident!("{}Timers", ident.unraw(), span = ident.span());
    let mut methods = Vec::new();
    for method in &service.methods {
        if service.is_timer(method) && !service.is_then(method) {
            methods.push(timer(service, method));
        } else if method.idempotency != Idempotency::ReadOnly {
            // A stand-in, so that setting a timer for any other command fails to compile with a hint.
            methods.push(no_timer(service, method));
        }
    }
    let descriptor = &service.names.descriptor;
    let raft = quote! { ::traitwire_raft::replicated };
    let quiet = super::quiet();
    let docs = format!(" The methods of [`{}`] that a timer can run.", service.names.service);
    service.has_timers.then(|| {
        quote! {
            #[doc = #docs]
            #quiet
            #[derive(::core::fmt::Debug)]
            #[must_use = "the timer is set by calling the method that it is to run"]
            #visibility struct #timers<'a>(#raft::Due<'a>);

            #[automatically_derived]
            impl<'a> ::core::convert::From<#raft::Due<'a>> for #timers<'a> {
                fn from(due: #raft::Due<'a>) -> Self {
                    Self(due)
                }
            }

            #quiet
            impl #timers<'_> {
                #(#methods)*
            }

            #quiet
            impl #context {
                /// The timer with this key, to set or to cancel it.
                #visibility fn timer(&self, key: impl ::core::fmt::Display) -> #raft::Timer<'_, #timers<'_>> {
                    #raft::Timer::new(&self.0, &#descriptor, key)
                }
            }
        }
    })
}

/// The method that sets a timer to run `method`.
fn timer(service: &Service, method: &Method) -> TokenStream {
    let visibility = &service.visibility;
    let stub = &service.names.stub;
    let types = turbofish(service, method);
    let ident = method.ident();
    let attributes = &method.item.attrs;
    let constant = &method.constant;
    let parameters = parameters(method);
    // The expression that puts the parameters together as the arguments of the later call.
    let message = message(method);
    quote! {
        #(#attributes)*
        #[allow(missing_docs)]
        #visibility fn #ident(self, #parameters) {
            self.0.call #types(#stub::#constant, &#message);
        }
    }
}

/// A stand-in for a command without `#[rpc(timer)]`. Its bound never holds, so setting a timer for it fails to compile
/// with a hint.
fn no_timer(service: &Service, method: &Method) -> TokenStream {
    let visibility = &service.visibility;
    let ident = method.ident();
    let cfgs = &method.cfgs;
    let parameters = parameters(method);
    quote! {
        #(#cfgs)*
        #[doc(hidden)]
        #[allow(unused_variables, non_snake_case)]
        #visibility fn #ident(self, #parameters) where Self: ::traitwire_raft::rsm::hints::IsTimer {}
    }
}

/// Generates a warning for a method that takes `cx: &JobsContext`, although the service has neither events nor timers
/// and so gets no such type. `None` if no method does.
///
/// The code declares a deprecated `JobsContext` and uses it, so that the compiler prints the note. If the user has a
/// type of that name, `use self::*` makes it hide the deprecated one, and there is no warning.
fn missing_context(service: &Service) -> Option<TokenStream> {
    let context = names::context(&service.ident);
    let method = service.methods.iter().find(|method| takes_typed_context(&method.item.sig, &context))?;
    // Without effects, the context was parsed as an ordinary first parameter. Its name confirms what was meant.
    let Parameter { ty, .. } =
        method.parameters.list.first().filter(|first| first.ident == "cx" || first.ident == "_cx")?;
    let cfgs = &method.cfgs;
    let note = "it needs `events = ..`, a `#[rpc(timer)]` or a `#[rpc(task)]`: add one, or take `&ApplyContext`";
    Some(quote! {
        #(#cfgs)*
        #[allow(dead_code, unused_imports, clippy::pedantic)]
        const _: () = {
            #[deprecated = #note]
            struct #context;
            {
                use self::*;
                let _: #ty;
            }
        };
    })
}

/// Generates the functions `is_timer` and `check_timer`, which check the name and the arguments of a timer or a
/// task. `None` if the service has neither.
pub(super) fn is_timer(service: &Service) -> Option<TokenStream> {
    let timers = service.methods.iter().filter(|method| service.is_run_by_node(method));
    let runtime = &service.runtime;
    let stub = &service.names.stub;
    let checks = timers.clone().map(|method| {
        let Method { cfgs, constant, .. } = method;
        let types = turbofish(service, method);
        let names = method.wire_names().map(|name| &name.text);
        quote! { #(#cfgs)* #(#names)|* => #runtime::codegen::check_logged #types(#stub::#constant, arguments), }
    });
    let names: Vec<_> = timers.flat_map(Method::wire_names).map(|name| &name.text).collect();
    (!names.is_empty()).then(|| {
        quote! {
            fn is_timer(method: &str) -> bool {
                [#(#names),*].contains(&method)
            }

            fn check_timer(method: &str, arguments: &str) -> ::core::result::Result<(), #runtime::RpcError> {
                match method {
                    #(#checks)*
                    _ => <Self as ::traitwire_raft::replicated::Replicated>::check(method, arguments),
                }
            }
        }
    })
}
