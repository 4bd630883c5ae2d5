//! The client stub: it turns calls of the trait into calls by name on a server.

use proc_macro2::TokenStream;
use quote::quote;

use super::methods::turbofish;
use super::{arguments, contract, descriptor};
use crate::codegen::model::{Method, Service};

/// The stub with its constructors, the descriptors of the methods, and its implementation of the trait.
pub(super) fn stub(service: &Service) -> TokenStream {
    let Service { runtime, visibility, .. } = service;
    let name = &service.names.service;
    let stub = &service.names.stub;
    let docs = format!(" The client of [`{name}`]: it calls the methods on a server.");
    // The struct and its common methods. Only the stub of a replicated service passes further ones.
    let declaration = declaration(service, &docs, &TokenStream::new(), &TokenStream::new());
    let implementation = contract::implementation(service, stub, &[], |method| body(service, method));
    let quiet = super::quiet();
    quote! {
        #declaration

        #runtime::codegen::if_client! {
            #quiet
            impl #stub {
                /// Calls the server at `url`, such as `http://127.0.0.1:7101`, with the default settings.
                #visibility fn connect(url: impl ::core::convert::Into<::std::string::String>) -> Self {
                    Self::new(#runtime::RpcClient::new(::core::convert::Into::into(url), 0))
                }
            }
        }

        #implementation
    }
}

/// The struct of a stub, with the descriptors of its methods and the functions that all stubs have. `constructors` and
/// `methods` are further functions for the same `impl`.
pub(super) fn declaration(
    service: &Service,
    docs: &str,
    constructors: &TokenStream,
    methods: &TokenStream,
) -> TokenStream {
    let Service { runtime, visibility, .. } = service;
    let stub = &service.names.stub;
    let descriptors = service.methods.iter().map(|method| descriptor::method(service, method));
    let descriptor = &service.names.descriptor;
    let connect_grpc = service.grpc.name.as_ref().map(|_| {
        quote! {
            #runtime::codegen::if_grpc! {
                /// Calls the server at `url`, such as `http://127.0.0.1:50051`, by gRPC.
                #visibility fn connect_grpc(url: &str) -> Self {
                    let transport = #runtime::GrpcTransport::new(url, &[&#descriptor]);
                    Self::new(#runtime::RpcClient::with_transport(::std::sync::Arc::new(transport)).build())
                }
            }
        }
    });
    // The name that tonic and others give to a stub. In other crates, the compiler suggests the stub for it.
    let alias = format!("{}Client", service.names.service);
    let quiet = super::quiet();
    quote! {
        #[doc = #docs]
        #[doc(alias = #alias)]
        #quiet
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        #visibility struct #stub {
            client: #runtime::RpcClient,
        }

        #quiet
        impl #stub {
            #(#descriptors)*

            /// Calls through `client`.
            #visibility fn new(client: #runtime::RpcClient) -> Self {
                Self { client }
            }

            #constructors
            #connect_grpc

            /// The client that carries the calls.
            #visibility fn client(&self) -> &#runtime::RpcClient {
                &self.client
            }

            /// A stub for calls with `options`, such as a timeout or headers of their own.
            #visibility fn with(&self, options: #runtime::CallOptions) -> Self {
                Self::new(self.client.with(options))
            }

            #methods
        }
    }
}

/// The body of `method` in the stub: a call of the runtime function for its combination of a stream from the caller, a
/// stream of replies and a typed error.
fn body(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let constant = &method.constant;
    let types = turbofish(service, method);
    let arguments = arguments::value(method);
    // The caller sends a stream.
    if method.input_item().is_some() {
        let ask = if method.stream.is_some() {
            quote! { ask_for_stream_with_items }
        } else {
            quote! { ask_with_items }
        };
        // Turns an `RpcError` into the error type of the method.
        let fail = match method.error {
            Some(_) => quote! { #runtime::codegen::into_own_error #types },
            None => quote! { ::core::convert::identity },
        };
        return quote! { #runtime::codegen::#ask #types(&self.client, Self::#constant, #arguments, #fail) };
    }
    let ask = match (&method.error, &method.stream) {
        (None, None) => quote! { ask },
        (Some(_), None) => quote! { ask_typed },
        (None, Some(_)) => quote! { ask_for_stream },
        (Some(_), Some(_)) => quote! { ask_for_stream_typed },
    };
    quote! { #runtime::codegen::#ask #types(&self.client, Self::#constant, #arguments) }
}
