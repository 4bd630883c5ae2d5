//! The mock: an implementation of the trait whose answers are closures, for tests of code that calls the service.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::Ident;

use super::methods::turbofish;
use super::{contract, supertraits};
use crate::codegen::model::{Method, Service};
use crate::codegen::names::mock_setter;

/// The mock. It exists if the runtime has the feature `testing`. Otherwise there is a stand-in whose `new` has a bound
/// that never holds, so that a call of it fails to compile with a hint at the feature.
///
/// Neither derives `Debug` or `Clone`, which would conflict with an implementation by the user.
pub(super) fn mock(service: &Service) -> TokenStream {
    let Service { runtime, visibility, .. } = service;
    let name = &service.names.service;
    let mock = &service.names.mock;
    let docs = format!(
        " A [`{name}`] for tests, whose answers are closures. A method without one fails with `unimplemented`."
    );
    let fields = service.methods.iter().map(field);
    let setters = service.methods.iter().map(|method| setter(service, method));
    let implementation = supertraits::for_mock(service, |predicates| {
        contract::implementation(service, mock, predicates, |method| body(service, method))
    });
    let shared = shared(service);
    let any_case = allow_any_case(service);
    let quiet = super::quiet();
    quote! {
        #runtime::codegen::if_testing! {
            #[doc = #docs]
            #quiet
            #[allow(missing_debug_implementations)]
            #any_case
            #[derive(::core::default::Default)]
            #visibility struct #mock {
                #(#fields,)*
            }

            #quiet
            #any_case
            impl #mock {
                /// A mock without answers.
                #visibility fn new() -> Self {
                    ::core::default::Default::default()
                }

                #(#setters)*
            }

            #shared
            #implementation
        }

        #runtime::codegen::unless_testing! {
            #[doc(hidden)]
            #quiet
            #[allow(missing_debug_implementations)]
            #visibility struct #mock;

            #quiet
            impl #mock {
                #[doc(hidden)]
                #visibility fn new() -> Self
                where
                    for<'a> #runtime::codegen::Mocks<'a>: #runtime::codegen::FeatureTesting,
                {
                    Self
                }
            }

            #[automatically_derived]
            impl #runtime::codegen::SharedMock for #mock {
                fn __share(_: &Self) -> Self {
                    Self
                }
            }
        }
    }
}

/// The implementation behind the runtime's `clone_mock`.
fn shared(service: &Service) -> TokenStream {
    let runtime = &service.runtime;
    let mock = &service.names.mock;
    let original = Ident::new("_original", Span::mixed_site());
    let fields = service.methods.iter().map(|method| {
        let cfgs = &method.cfgs;
        let ident = method.ident();
        quote! { #(#cfgs)* #ident: ::core::clone::Clone::clone(&#original.#ident) }
    });
    quote! {
        #[automatically_derived]
        impl #runtime::codegen::SharedMock for #mock {
            fn __share(#original: &Self) -> Self {
                Self { #(#fields,)* }
            }
        }
    }
}

/// Allows the names that a method such as `getUser` gives its field and its setter, which would otherwise fail a crate
/// that denies warnings. Other services get no such attribute, because their crates may forbid the lint.
fn allow_any_case(service: &Service) -> Option<TokenStream> {
    let is_unusual = |method: &Method| {
        let setter = mock_setter(method.ident()).to_string();
        setter.contains(char::is_uppercase) || setter.trim_end_matches('_').contains("__")
    };
    service.methods.iter().any(is_unusual).then(|| quote! { #[allow(non_snake_case)] })
}

/// The field of the mock that holds the closure for `method`, once one is set.
fn field(method: &Method) -> TokenStream {
    let cfgs = &method.cfgs;
    let ident = method.ident();
    let closure = closure(method);
    quote! {
        #(#cfgs)*
        #ident: ::core::option::Option<
            ::std::sync::Arc<dyn #closure + ::core::marker::Send + ::core::marker::Sync>
        >
    }
}

/// The method of the mock that sets the closure for `method`, such as `on_get`.
fn setter(service: &Service, method: &Method) -> TokenStream {
    let visibility = &service.visibility;
    let cfgs = &method.cfgs;
    let ident = method.ident();
    let setter = mock_setter(ident);
    let closure = closure(method);
    let docs = format!(" Answers `{}` with the result of `answer`.", method.wire_name.text);
    quote! {
        #(#cfgs)*
        #[doc = #docs]
        #[must_use]
        #visibility fn #setter(
            mut self,
            answer: impl #closure + ::core::marker::Send + ::core::marker::Sync + 'static,
        ) -> Self {
            self.#ident = ::core::option::Option::Some(::std::sync::Arc::new(answer));
            self
        }
    }
}

/// The body of `method` in the mock: it calls the closure, or fails if none is set.
fn body(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let ident = method.ident();
    let parameters: Vec<&Ident> = method.parameters.list.iter().map(|parameter| &parameter.ident).collect();
    let message = format!(
        "`{}` has no answer for `{}`: set one with `{}`",
        service.names.mock,
        method.wire_name.text,
        mock_setter(ident),
    );
    // The span keeps this apart from a parameter called `answer`.
    let answer = Ident::new("answer", Span::mixed_site());
    let types = turbofish(service, method);
    let error = quote! { #runtime::codegen::unanswered #types(#message) };
    quote! {
        ::std::boxed::Box::pin(async move {
            match &self.#ident {
                ::core::option::Option::Some(#answer) => #answer(#(#parameters),*),
                ::core::option::Option::None => ::core::result::Result::Err(#error),
            }
        })
    }
}

/// The `Fn` bound of the closure that answers `method`.
fn closure(method: &Method) -> TokenStream {
    let types = method.parameters.list.iter().map(|parameter| &parameter.ty);
    let output = contract::output(method);
    quote! { ::core::ops::Fn(#(#types),*) -> #output }
}
