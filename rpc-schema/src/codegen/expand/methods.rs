//! The types of the methods. The runtime's trait `Method` requires here what a message must implement, and no other
//! generated code does. A message without a derive is therefore a single error, on the name of its type.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};

use super::arguments;
use crate::codegen::model::{Method, Parameter, ResumeFields, Service, Stream};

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

/// The implementations of the runtime's traits that give the types of one method.
fn types(service: &Service, method: &Method) -> TokenStream {
    let argument_checks = service.argument_checks;
    let runtime = &service.runtime;
    let reply = &method.reply;
    let arguments = arguments::ty(method);
    let error = method.error.as_ref().map_or_else(|| quote! { #runtime::RpcError }, ToTokens::to_token_stream);
    let unknown_fields = argument_checks.unknown_fields.map(|variant| {
        let variant = format_ident!("{variant}");
        quote! { const UNKNOWN_FIELDS: #runtime::codegen::UnknownFields = #runtime::codegen::UnknownFields::#variant; }
    });
    let validates = argument_checks.validates.then(|| quote! { const VALIDATES: bool = true; });
    let is_rewritten = argument_checks.validates || service.is_replicated || service.grpc.name.is_some();
    let is_rewritten = is_rewritten.then(|| quote! { const IS_REWRITTEN: bool = true; });
    // If the only parameter is the whole message, the runtime learns its name.
    let parameter = whole_message(method).map(|name| {
        quote! { const PARAMETER: ::core::option::Option<&'static str> = ::core::option::Option::Some(#name); }
    });
    let options = arguments::options_with_defaults(method);
    let options = (!options.is_empty())
        .then(|| quote! { const OPTIONS_WITH_DEFAULTS: &'static [&'static str] = &[#(#options),*]; });
    let types = quote! {
        type Arguments = #arguments;
        type Reply = #reply;
        type Error = #error;
        #unknown_fields
        #validates
        #is_rewritten
        #parameter
        #options
    };
    // Implements the runtime's trait `name` with `items`. The index of the method tells the implementations apart.
    let implementation = |name: TokenStream, items: TokenStream| {
        let methods = &service.names.methods;
        let Method { cfgs, index, .. } = method;
        let quiet = super::quiet();
        quote! {
            #(#cfgs)*
            #quiet
            #[automatically_derived]
            impl #runtime::codegen::#name<#index> for #methods { #items }
        }
    };
    let mut all = implementation(quote! { Method }, types);
    if let Some(stream) = &method.stream {
        all.extend(implementation(quote! { Streams }, position(service, stream)));
    }
    if service.is_replicated {
        // A replicated method may take `&str`, which `InPlace` lets it borrow from the JSON.
        let borrowed = arguments::borrowed(service, method);
        all.extend(implementation(quote! { InPlace }, quote! { type Borrowed<'a> = #borrowed; }));
    }
    all
}

/// The name of the only parameter, if that is the whole message.
pub(super) fn whole_message(method: &Method) -> Option<String> {
    if method.parameters.arguments.is_some() || method.input_item().is_some() {
        return None;
    }
    method.parameters.list.first().map(Parameter::wire_name)
}

/// Generates the function `position`, which says how a stream continues after a broken connection: `of` reads the
/// position from an item, and `set` puts it into the arguments of the next call.
fn position(service: &Service, stream: &Stream) -> TokenStream {
    let runtime = &service.runtime;
    let position = match &stream.resume {
        // In a replicated service, a stream without `resume` is a live query. It needs no position, because it
        // continues with its current answer.
        None if service.is_replicated => quote! {
            ::core::option::Option::Some(#runtime::codegen::Position {
                set: |_, _| ::core::result::Result::Ok(()),
                of: |_| ::core::option::Option::None,
            })
        },
        None => quote! { ::core::option::Option::None },
        Some(ResumeFields { argument, item }) => quote! {
            ::core::option::Option::Some(#runtime::codegen::Position {
                set: |arguments, id| #runtime::codegen::set_position(&mut arguments.#argument, id),
                of: |item| #runtime::codegen::position_of(&item.#item),
            })
        },
    };
    quote! {
        fn position() -> ::core::option::Option<#runtime::codegen::Position<Self::Arguments, Self::Reply>> {
            #position
        }
    }
}

/// The type arguments that select a method's types: `::<__KvMethods, 0>`.
pub(super) fn turbofish(service: &Service, method: &Method) -> TokenStream {
    let methods = &service.names.methods;
    let index = &method.index;
    quote! { ::<#methods, #index> }
}

/// A value whose methods depend on the traits that the method's own error implements.
pub(super) fn error_probe(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let methods = &service.names.methods;
    let index = &method.index;
    quote! { (&#runtime::codegen::Probe::<<#methods as #runtime::codegen::Method<#index>>::Error>::new()) }
}

/// Wraps the expression `answer` in a block that defines the variable `status` for it. Through `status`, the method's
/// own error type can choose the code of the error on the wire.
pub(super) fn with_status(service: &Service, method: &Method, answer: &TokenStream) -> TokenStream {
    let runtime = &service.runtime;
    let probe = error_probe(service, method);
    quote! {
        {
            #[allow(unused_imports)]
            use #runtime::codegen::{HasStatus as _, NoStatus as _};
            let status = #probe.status();
            #answer
        }
    }
}

/// The parameters of a method as they are written, without its context.
pub(super) fn parameters(method: &Method) -> TokenStream {
    let parameters = method.parameters.list.iter().map(|Parameter { ident, written, .. }| quote! { #ident: #written });
    quote! { #(#parameters),* }
}

/// The expression that makes a method's arguments from its parameters. Borrowed ones are copied with `to_owned`.
pub(super) fn message(method: &Method) -> TokenStream {
    let values = method.parameters.list.iter().map(|parameter| {
        let ident = &parameter.ident;
        if is_borrowed(parameter) {
            quote! { ::std::borrow::ToOwned::to_owned(#ident) }
        } else {
            quote! { #ident }
        }
    });
    match &method.parameters.arguments {
        None => quote! { #(#values)* },
        Some(arguments) => {
            let fields = method.parameters.list.iter().map(|parameter| &parameter.ident);
            quote! { #arguments { #(#fields: #values),* } }
        }
    }
}

pub(super) fn is_borrowed(parameter: &Parameter) -> bool {
    matches!(parameter.written, syn::Type::Reference(_))
}
