//! Model -> tokens: one function for each emitted item.
//!
//! All paths are absolute and none come from the prelude, so that the code works under `no_implicit_prelude`. All items
//! have the visibility of the trait, and everything that belongs to a method has the method's `#[cfg]`s.

mod arguments;
mod contract;
mod descriptor;
mod effects;
mod methods;
mod mock;
mod replicated;
mod result_alias;
mod server;
mod stub;
mod supertraits;
mod tasks;

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::Path;

use super::model::Service;

/// All items for an annotated trait.
pub(super) fn service(service: &Service) -> TokenStream {
    if service.is_replicated {
        return replicated::service(service);
    }
    // The trait itself, and its implementation for `Arc<T>`.
    let contract = contract::contract(service);
    let for_arc = contract::for_arc(service);
    // The structs of arguments, and the private type through which the runtime knows the types of each method.
    let arguments = arguments::all(service);
    let methods = methods::methods(service);
    let descriptor = descriptor::service(service);
    let server = server::server(service);
    let stub = stub::stub(service);
    let mock = mock::mock(service);
    quote! { #contract #for_arc #arguments #methods #descriptor #server #stub #mock }
}

/// A trait without any generated items, or an implementation of a service in the form that the trait has.
pub(super) fn with_async_trait(item: &impl ToTokens, runtime: &Path) -> TokenStream {
    quote! {
        #[#runtime::async_trait]
        #item
    }
}

/// Silences lints that do not apply to generated code: not all of it is used everywhere, it calls deprecated methods,
/// and lints about the types of a method are reported at the trait.
fn quiet() -> TokenStream {
    quote! { #[allow(dead_code, deprecated, unused_qualifications, clippy::all)] }
}
