//! The trait itself, and the signatures that implementations of it share.
//!
//! `#[async_trait]` refers to `Box` without a path, which does not resolve under `no_implicit_prelude`. Therefore the
//! trait is written here as `async_trait` would write it (see its `expand.rs`: one lifetime for each reference, and
//! `'async_trait`, with bounds in a `where` clause). Implementations with `#[async_trait]` match it.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote};
use syn::{Ident, ReturnType, TypeParamBound};

use crate::codegen::model::{Method, Service};
use crate::codegen::names::{is_named, unused};

/// The trait as it is written, without `#[rpc]`.
pub(super) fn contract(service: &Service) -> TokenStream {
    let Service { attributes, visibility, ident, broken, runtime, .. } = service;
    let methods: Vec<_> = service.methods.iter().map(|method| trait_method(service, method)).collect();
    // Methods with errors can have any signature, which `async_trait` handles. It ignores the others, because they are
    // no longer `async`.
    let async_trait = (!broken.is_empty()).then(|| quote! { #[#runtime::async_trait] });
    super::supertraits::for_trait(service, |supertraits| {
        quote! {
            #(#attributes)*
            #async_trait
            #visibility trait #ident: #supertraits {
                #(#methods)*
                #(#broken)*
            }
        }
    })
}

/// A method as the trait declares it: it returns a boxed future, and keeps any default body.
fn trait_method(service: &Service, method: &Method) -> TokenStream {
    let attributes = &method.item.attrs;
    match &method.item.default {
        None => {
            let signature = signature(service, method, &TokenStream::new());
            quote! { #(#attributes)* #signature; }
        }
        Some(body) => {
            // The future of a default body holds `&self`, so it is only `Send` if `Self` is `Sync`.
            let sync = (!has_sync(service)).then(|| quote! { ::core::marker::Sync + });
            let signature = signature(service, method, &sync.into_token_stream());
            let body = default_body(method, body);
            quote! {
                #(#attributes)*
                #[allow(clippy::diverging_sub_expression, clippy::let_unit_value, clippy::needless_return)]
                #signature { #body }
            }
        }
    }
}

/// Wraps the default body of a method in a boxed future. `let x = x` moves each parameter into the future, even one
/// that the body does not use.
fn default_body(method: &Method, body: &syn::Block) -> TokenStream {
    let output = output(method);
    // The span keeps this apart from a parameter called `reply`.
    let reply = Ident::new("reply", Span::mixed_site());
    let parameters = method.parameters.list.iter().map(|parameter| {
        let mutability = &parameter.mutability;
        let ident = &parameter.ident;
        quote! { let #mutability #ident = #ident; }
    });
    quote! {
        ::std::boxed::Box::pin(async move {
            // Gives `?` and `return` in the body their type.
            if let ::core::option::Option::Some(#reply) = ::core::option::Option::None::<#output> {
                return #reply;
            }
            #(#parameters)*
            let #reply: #output = #body;
            #[allow(unreachable_code)]
            #reply
        })
    }
}

/// The signature of a method, in the trait or in an implementation. `self_bounds` are further bounds on `Self`, each
/// followed by a plus.
pub(super) fn signature(service: &Service, method: &Method, self_bounds: &TokenStream) -> TokenStream {
    let ident = method.ident();
    let parameters = method.parameters.list.iter().map(|parameter| {
        let ident = &parameter.ident;
        let ty = &parameter.ty;
        quote! { #ident: #ty }
    });
    let future = future(service, &output(method));
    quote! {
        fn #ident<'life0, 'async_trait>(&'life0 self, #(#parameters),*) -> #future
        where
            'life0: 'async_trait,
            Self: #self_bounds 'async_trait
    }
}

/// What an `async` method returns so that it can be called through `dyn`.
pub(super) fn future(service: &Service, output: &impl ToTokens) -> TokenStream {
    let runtime = &service.runtime;
    quote! { #runtime::codegen::BoxFuture<'async_trait, #output> }
}

/// The return type as it is written.
pub(super) fn output(method: &Method) -> TokenStream {
    match &method.item.sig.output {
        ReturnType::Type(_, ty) => ty.to_token_stream(),
        ReturnType::Default => quote! { () },
    }
}

/// An implementation of the trait for the type `ident`, in which `body` makes the body of each method. Methods with
/// compile errors get `unreachable!()`, which is never executed. `predicates` make up its `where` clause.
pub(super) fn implementation(
    service: &Service,
    ident: &Ident,
    predicates: &[TokenStream],
    body: impl Fn(&Method) -> TokenStream,
) -> TokenStream {
    let Service { ident: contract, runtime, .. } = service;
    let methods = service.methods.iter().map(|method| {
        let cfgs = &method.cfgs;
        let signature = signature(service, method, &TokenStream::new());
        let body = body(method);
        // With `#[inline]`, only the crates that call a method compile it.
        quote! { #(#cfgs)* #[inline] #signature { #body } }
    });
    let broken = service.broken.iter().map(|item| {
        let cfgs = crate::codegen::cfg::cfgs(&item.attrs);
        let signature = &item.sig;
        quote! {
            #(#cfgs)*
            #[allow(unused_variables)]
            #signature { ::core::unreachable!() }
        }
    });
    // The signatures of methods with errors are still `async`, as they were written.
    let async_trait = (!service.broken.is_empty()).then(|| quote! { #[#runtime::async_trait] });
    let clause = (!predicates.is_empty()).then(|| quote! { where #(#predicates,)* });
    let quiet = super::quiet();
    quote! {
        #quiet
        #[automatically_derived]
        #async_trait
        impl #contract for #ident #clause {
            #(#methods)*
            #(#broken)*
        }
    }
}

/// An implementation of the trait for `Arc<T>`, so that implementations can be shared. It is left out if a method has a
/// compile error.
pub(super) fn for_arc(service: &Service) -> TokenStream {
    if !service.broken.is_empty() {
        return TokenStream::new();
    }
    let Service { ident: contract, supertraits, .. } = service;
    let signatures = service.methods.iter().map(|method| &method.item.sig);
    let inner = unused("T", &quote! { #contract #supertraits #(#signatures)* });
    let methods = service.methods.iter().map(|method| {
        let cfgs = &method.cfgs;
        let ident = method.ident();
        let signature = signature(service, method, &TokenStream::new());
        let parameters = method.parameters.list.iter().map(|parameter| &parameter.ident);
        quote! { #(#cfgs)* #signature { <#inner as #contract>::#ident(&**self, #(#parameters),*) } }
    });
    let quiet = super::quiet();
    quote! {
        #quiet
        #[automatically_derived]
        impl<#inner: #contract + ?::core::marker::Sized> #contract for ::std::sync::Arc<#inner>
        where
            ::std::sync::Arc<#inner>: #supertraits,
        {
            #(#methods)*
        }
    }
}

/// Whether `Sync` is among the supertraits as they are written.
fn has_sync(service: &Service) -> bool {
    service.supertraits.iter().any(|supertrait| match supertrait {
        TypeParamBound::Trait(bound) => is_named(&bound.path, "Sync"),
        _ => false,
    })
}
