//! The types of the methods. The runtime's trait `Method` requires here what a message must implement, and no other
//! generated code does. A message without a derive is therefore a single error, on the name of its type.

use proc_macro2::{Literal, TokenStream};
use quote::{ToTokens, quote};

use super::arguments;
use crate::codegen::model::{Method, ResumeFields, Service, Stream};

/// A private type that knows the types of all methods.
pub(super) fn methods(service: &Service) -> TokenStream {
    let methods = &service.names.methods;
    let docs = format!(" The types of the methods of `{}`.", service.names.service);
    let types = service.methods.iter().map(|method| types(service, method));
    let defaults = arguments::defaults(service);
    let quiet = super::quiet();
    quote! {
        #[doc = #docs]
        #quiet
        struct #methods;
        #defaults
        #(#types)*
    }
}

fn types(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let methods = &service.names.methods;
    let Method { cfgs, reply, .. } = method;
    let index = Literal::usize_unsuffixed(method.index);
    let arguments = arguments::ty(method);
    let error = match &method.error {
        Some(error) => error.to_token_stream(),
        None => quote! { #runtime::RpcError },
    };
    let quiet = super::quiet();
    let stream = method.stream.as_ref().map(|stream| self::stream(service, method, stream));
    let in_place = service.is_replicated.then(|| {
        let borrowed = arguments::borrowed(service, method);
        quote! {
            #(#cfgs)*
            #quiet
            #[automatically_derived]
            impl #runtime::codegen::InPlace<#index> for #methods {
                type Borrowed<'a> = #borrowed;
            }
        }
    });
    quote! {
        #(#cfgs)*
        #quiet
        #[automatically_derived]
        impl #runtime::codegen::Method<#index> for #methods {
            type Arguments = #arguments;
            type Reply = #reply;
            type Error = #error;
        }
        #stream
        #in_place
    }
}

/// How the method's stream continues after a broken connection.
fn stream(service: &Service, method: &Method, stream: &Stream) -> TokenStream {
    let (runtime, methods, cfgs) = (&service.runtime, &service.names.methods, &method.cfgs);
    let index = Literal::usize_unsuffixed(method.index);
    let position = match &stream.resume {
        None => quote! { ::core::option::Option::None },
        Some(ResumeFields { argument, item }) => quote! {
            ::core::option::Option::Some(#runtime::codegen::Position {
                set: |arguments, id| #runtime::codegen::set_position(&mut arguments.#argument, id),
                of: |item| #runtime::codegen::position_of(&item.#item),
            })
        },
    };
    let quiet = super::quiet();
    quote! {
        #(#cfgs)*
        #quiet
        #[automatically_derived]
        impl #runtime::codegen::Streams<#index> for #methods {
            fn position() -> ::core::option::Option<#runtime::codegen::Position<Self::Arguments, Self::Reply>> {
                #position
            }
        }
    }
}

/// The type arguments that select a method's types: `::<__KvMethods, 0>`.
pub(super) fn turbofish(service: &Service, method: &Method) -> TokenStream {
    let methods = &service.names.methods;
    let index = Literal::usize_unsuffixed(method.index);
    quote! { ::<#methods, #index> }
}
