//! The server adapter: it turns calls by name into calls of the trait.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::Ident;

use super::contract::future;
use super::methods::{turbofish, with_status};
use crate::codegen::model::{Method, Service};
use crate::codegen::names::unused;

/// The adapter with its constructors and the implementation of the runtime's `Server`.
pub(super) fn server(service: &Service) -> TokenStream {
    let adapter = adapter(service);
    let respond = respond(service);
    let implementation = implementation(service);
    let Service { runtime, names, .. } = service;
    let server = &names.server;
    quote! { #adapter #respond #implementation #runtime::codegen::not_an_http_service! { #server } }
}

/// The struct that wraps an implementation, such as `KvServer`, with its constructors and `Clone`.
fn adapter(service: &Service) -> TokenStream {
    let visibility = &service.visibility;
    let name = &service.names.service;
    let server = &service.names.server;
    let docs = format!(" Serves an implementation of [`{name}`]: it turns calls by name into calls of the trait.");
    let quiet = super::quiet();
    quote! {
        #[doc = #docs]
        #quiet
        #[allow(missing_debug_implementations)]
        #visibility struct #server<T: ?::core::marker::Sized> {
            inner: ::std::sync::Arc<T>,
        }

        #quiet
        impl<T> #server<T> {
            /// Serves `inner`.
            #visibility fn new(inner: T) -> Self {
                Self { inner: ::std::sync::Arc::new(inner) }
            }
        }

        #quiet
        impl<T: ?::core::marker::Sized> #server<T> {
            /// Serves a shared implementation.
            #visibility fn from_arc(inner: ::std::sync::Arc<T>) -> Self {
                Self { inner }
            }
        }

        #[automatically_derived]
        impl<T: ?::core::marker::Sized> ::core::clone::Clone for #server<T> {
            fn clone(&self) -> Self {
                Self { inner: ::core::clone::Clone::clone(&self.inner) }
            }
        }
    }
}

/// The type parameter for the implementation, wherever the trait is named too.
fn inner_type(service: &Service) -> Ident {
    unused("T", &service.ident)
}

/// The dispatch: a `match` on the name.
fn respond(service: &Service) -> TokenStream {
    let Service { ident, runtime, .. } = service;
    let server = &service.names.server;
    let descriptor = &service.names.descriptor;
    let arms = service.methods.iter().map(|method| arm(service, method));
    let inner = inner_type(service);
    let quiet = super::quiet();
    quote! {
        #quiet
        impl<#inner: #ident + ?::core::marker::Sized> #server<#inner> {
            #[allow(unused_variables)]
            async fn respond(
                &self,
                name: &str,
                arguments: &str,
            ) -> ::core::result::Result<::std::string::String, #runtime::RpcError> {
                match name {
                    #(#arms)*
                    _ => ::core::result::Result::Err(#runtime::codegen::unknown_method(&[&#descriptor], name)),
                }
            }
        }
    }
}

/// The match arm that answers a call of `method`. It calls one of six functions of the runtime: `answer`, or
/// `answer_with_stream` for a stream of replies. Either gets the suffix `_from_items` if the caller sends a stream, and
/// otherwise `_typed` if the method has its own error type.
fn arm(service: &Service, method: &Method) -> TokenStream {
    let Service { ident: contract, runtime, .. } = service;
    let stub = &service.names.stub;
    let Method { cfgs, constant, .. } = method;
    let ident = method.ident();
    let names = method.wire_names().map(|name| &name.text);
    let fields = method.parameters.list.iter().map(|field| &field.ident);
    // A closure that calls the trait. The macro generates a struct of arguments unless the method takes one message.
    let generated_struct = &method.parameters.arguments;
    let inner = inner_type(service);
    let call = match (generated_struct, fields.len()) {
        (None, _) => quote! { |arguments| <#inner as #contract>::#ident(&*self.inner, arguments) },
        (Some(_), 0) => quote! { |_| <#inner as #contract>::#ident(&*self.inner) },
        (Some(_), _) => quote! { |arguments| <#inner as #contract>::#ident(&*self.inner, #(arguments.#fields),*) },
    };
    let types = turbofish(service, method);
    let stem = if method.stream.is_some() { format_ident!("answer_with_stream") } else { format_ident!("answer") };
    let body = if method.input_item().is_some() {
        let function = format_ident!("{stem}_from_items");
        // This function takes any error type, with a closure `fail` that turns the error into an `RpcError`.
        let body_with =
            |fail| quote! { #runtime::codegen::#function #types(#stub::#constant, arguments, #fail, #call).await };
        match method.error {
            Some(_) => {
                let fail = quote! { |error| #runtime::codegen::own_error #types(#stub::#constant, status, error) };
                // `with_status` defines `status`, through which the error type chooses its code.
                with_status(service, method, &body_with(fail))
            }
            None => body_with(quote! { ::core::convert::identity }),
        }
    } else if method.error.is_some() {
        let function = format_ident!("{stem}_typed");
        let body = quote! { #runtime::codegen::#function #types(#stub::#constant, arguments, status, #call).await };
        with_status(service, method, &body)
    } else {
        quote! { #runtime::codegen::#stem #types(#stub::#constant, arguments, #call).await }
    };
    quote! {
        #(#cfgs)*
        #(#names)|* => {
            #body
        }
    }
}

/// The implementation of the runtime's trait `Server` for the adapter, written as `async_trait` would expand it.
fn implementation(service: &Service) -> TokenStream {
    let Service { ident, runtime, .. } = service;
    let server = &service.names.server;
    let descriptor = &service.names.descriptor;
    let text = future(service, &quote! { ::std::string::String });
    let inner = inner_type(service);
    let bytes = quote! { #runtime::codegen::Bytes };
    let result = future(service, &quote! { ::core::result::Result<#bytes, #runtime::RpcError> });
    quote! {
        #[automatically_derived]
        impl<#inner: #ident + ?::core::marker::Sized + 'static> #runtime::Server for #server<#inner> {
            fn dispatch<'life0, 'life1, 'async_trait>(
                &'life0 self,
                name: &'life1 str,
                arguments: ::std::string::String,
            ) -> #text
            where
                'life0: 'async_trait,
                'life1: 'async_trait,
                Self: 'async_trait,
            {
                ::std::boxed::Box::pin(async move {
                    #runtime::codegen::to_wire(self.respond(name, &arguments).await)
                })
            }

            fn try_dispatch<'life0, 'life1, 'async_trait>(
                &'life0 self,
                name: &'life1 str,
                arguments: #bytes,
            ) -> #result
            where
                'life0: 'async_trait,
                'life1: 'async_trait,
                Self: 'async_trait,
            {
                ::std::boxed::Box::pin(async move {
                    self.respond(name, #runtime::codegen::text(&arguments)?).await.map(::core::convert::Into::into)
                })
            }

            fn method(
                &self,
                name: &str,
            ) -> ::core::option::Option<&'static #runtime::codegen::MethodDescriptor> {
                #descriptor.method(name)
            }

            fn services(&self) -> ::std::vec::Vec<&'static #runtime::codegen::ServiceDescriptor> {
                ::std::vec![&#descriptor]
            }
        }
    }
}
