//! The code generator, an ordinary library over token streams. [`expand()`] parses an annotated trait into a model,
//! and turns the model into the server, the client stub, the descriptor and the mock. The attribute macro
//! and the service index of build scripts ([`index`]) are thin wrappers around it.
//!
//! All errors are collected, and each is reported on its own tokens. The trait is always emitted, together with as much
//! generated code as possible, so that one mistake causes one error.

mod attributes;
mod case;
mod cfg;
mod diagnostics;
mod expand;
mod fingerprint;
pub mod index;
mod key;
mod model;
mod names;
mod parse;
mod paths;
mod print;
mod rustdoc;
mod service_error;
mod validate;

use proc_macro2::TokenStream;
use quote::quote;

use diagnostics::Diagnostics;
pub use key::derive_key;
use parse::Parsed;
pub use print::pretty;
pub use service_error::derive_service_error;

/// Expands `#[service(attribute)]` on `item` to the trait, the generated items, and a `compile_error!` for each error.
/// If the environment variable `TRAITWIRE_EXPAND` is the name of the trait, or `1`, it also prints the expansion to
/// standard error.
pub fn expand(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let mut diagnostics = Diagnostics::default();
    let mut parsed = parse::parse(attribute, item, &mut diagnostics);
    if let Parsed::Service(service) = &mut parsed {
        rustdoc::annotate(service);
    }
    let items = match &parsed {
        Parsed::Service(service) => expand::service(service),
        // A trait whose errors allow no model, and an `impl` of a service, only get `#[async_trait]`.
        Parsed::TraitOnly(item, runtime) => expand::with_async_trait(item, runtime),
        Parsed::Implementation(item, runtime) => expand::with_async_trait(item, runtime),
        // A trait with a `#[cfg]` goes back to the compiler, which calls the macro again. `NotATrait` is among the
        // diagnostics, and the compiler has reported the syntax error of `Malformed` before calling the macro.
        Parsed::Conditional(tokens) | Parsed::NotATrait(tokens) | Parsed::Malformed(tokens, _) => tokens.clone(),
    };
    let errors = diagnostics.into_compile_errors();
    let expansion = quote! { #items #errors };
    if let Parsed::Service(service) = &parsed {
        print::print_if_asked(&service.names.service, &expansion);
    }
    expansion
}

/// Parses an annotated trait without expanding it. Fails if the item is not a trait, has a `#[cfg]`, or has any error
/// that the macro would report.
fn parse(attribute: TokenStream, item: TokenStream) -> syn::Result<model::Service> {
    let mut diagnostics = Diagnostics::default();
    let parsed = parse::parse(attribute, item, &mut diagnostics);
    diagnostics.into_result()?;
    match parsed {
        Parsed::Service(service) => Ok(*service),
        Parsed::Conditional(item) => Err(syn::Error::new_spanned(item, "only the compiler can evaluate this `#[cfg]`")),
        Parsed::Malformed(_, error) => Err(error),
        Parsed::Implementation(item, _) => Err(syn::Error::new_spanned(item.self_ty, "this is not a trait")),
        Parsed::TraitOnly(..) | Parsed::NotATrait(_) => {
            unreachable!("an item that is not a service has at least one error")
        }
    }
}
