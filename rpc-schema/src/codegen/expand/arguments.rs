//! The structs that carry the parameters of a method as one JSON object.
//!
//! A struct has one type parameter for each field, whose default is the field's type. If a type lacks a trait that the
//! derives require, the compiler reports that once, where the struct is used, and not in every derived function.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Ident, Type};

use crate::codegen::fingerprint::tokens_text;
use crate::codegen::model::{Method, OUTCOME, Parameter, ParameterDefault, Service};
use crate::codegen::names::{is_named, unused};

/// The structs of all methods that need one.
pub(super) fn all(service: &Service) -> TokenStream {
    let structs = service.methods.iter().filter_map(|method| {
        let arguments = method.parameters.arguments.as_ref()?;
        Some(one(service, method, arguments))
    });
    let structs: TokenStream = structs.collect();
    if structs.is_empty() {
        return structs;
    }
    quote! {
        // The derive of schemars calls `into` as if the prelude were imported.
        #[allow(unused_imports)]
        use ::core::convert::Into as _;
        #structs
    }
}

/// The struct `arguments`, whose fields are the parameters of `method`. It also gets the author's `derives`.
fn one(service: &Service, method: &Method, arguments: &Ident) -> TokenStream {
    let derives = &service.derives;
    let Service { runtime, visibility, .. } = service;
    let cfgs = &method.cfgs;
    // A field gets a type parameter that stands for its real type, as in `T0 = String`. One with `#[rpc(default)]` is
    // declared with its real type instead, because its default value must have that type.
    let generic: Vec<_> = generic_fields(method).collect();
    let types = generic.iter().map(|field| &field.ty);
    let signature = method.item.sig.to_token_stream();
    let parameters: Vec<Ident> = (0..generic.len()).map(|index| unused(&format!("T{index}"), &signature)).collect();
    let mut fields = Vec::new();
    let mut next_generic = 0;
    for parameter in &method.parameters.list {
        let ty = if parameter.default.is_some() {
            parameter.ty.to_token_stream()
        } else {
            let generic_type = &parameters[next_generic];
            next_generic += 1;
            generic_type.to_token_stream()
        };
        fields.push(field(service, method, parameter, &ty));
    }
    let name = arguments.to_string();
    let docs = format!(" The arguments of `{}`.", method.wire_name.text);
    // The derives take the paths of their crates as strings.
    let serde = path_text(&quote! { #runtime::codegen::serde });
    let schemars = path_text(&quote! { #runtime::codegen::schemars });
    let bound = schema_bound(service, method, &parameters);
    let quiet = super::quiet();
    quote! {
        #(#cfgs)*
        #[doc = #docs]
        #quiet
        #[allow(missing_docs)]
        #[derive(
            ::core::clone::Clone,
            ::core::fmt::Debug,
            #runtime::codegen::serde::Serialize,
            #runtime::codegen::serde::Deserialize,
            #runtime::codegen::schemars::JsonSchema,
            #(#derives,)*
        )]
        #[serde(crate = #serde)]
        #[schemars(crate = #schemars, rename = #name #bound)]
        #visibility struct #arguments<#(#parameters = #types),*> {
            #(#fields,)*
        }
    }
}

/// The option `bound` for schemars, with a comma before it. It requires of each type parameter what schemars would, but
/// through a trait whose error names the remedies. An attribute such as `#[schemars(with = "..")]` may lift the
/// requirement, so a method with any keeps the bounds of schemars.
fn schema_bound(service: &Service, method: &Method, parameters: &[Ident]) -> Option<TokenStream> {
    if parameters.is_empty() || generic_fields(method).any(|field| !field.schema.is_empty()) {
        return None;
    }
    let runtime = &service.runtime;
    let described = path_text(&quote! { #runtime::codegen::DescribedParameter });
    let predicates: Vec<_> = parameters.iter().map(|parameter| format!("{parameter}: {described}")).collect();
    let bound = predicates.join(", ");
    Some(quote! { , bound = #bound })
}

/// The parameters whose fields have a type parameter. A field with a default has its own type, which the default must
/// have too.
fn generic_fields(method: &Method) -> impl Iterator<Item = &Parameter> {
    method.parameters.list.iter().filter(|parameter| parameter.default.is_none())
}

/// The declaration of the field for `parameter`, of the type `ty`, with its attributes for serde and schemars.
fn field(service: &Service, method: &Method, parameter: &Parameter, ty: &TokenStream) -> TokenStream {
    let visibility = &service.visibility;
    let ident = &parameter.ident;
    let docs = &parameter.docs;
    let docs = (!docs.is_empty()).then(|| quote! { #[doc = #docs] });
    let rename = parameter.name.as_ref().map(|name| quote! { #[serde(rename = #name)] });
    let default = parameter.default.as_ref().map(|default| match default {
        ParameterDefault::OfType => quote! { #[serde(default)] },
        ParameterDefault::Value(_) => {
            // serde takes a default from a function, which `defaults` generates.
            let path = format!("{}::{}", service.names.methods, default_function(method, parameter));
            quote! { #[serde(default = #path)] }
        }
    });
    // An optional field that is `None` is not sent, because servers of earlier versions may not know it.
    let is_left_out = match &parameter.default {
        Some(ParameterDefault::OfType) if is_option(parameter) => Some("::core::option::Option::is_none".to_owned()),
        Some(ParameterDefault::Value(_)) if is_option(parameter) => {
            Some(format!("{}::{}", service.names.methods, omission_function(method, parameter)))
        }
        Some(_) | None => None,
    };
    let skip = is_left_out.map(|path| quote! { #[serde(skip_serializing_if = #path)] });
    let schema = &parameter.schema;
    let is_outcome = service.is_then(method) && parameter.name.as_deref() == Some(OUTCOME);
    let outcome = if is_outcome { Some(read_as_outcome(service, ty)) } else { None };
    quote! { #docs #rename #default #skip #outcome #(#schema)* #visibility #ident: #ty }
}

/// The attribute of a field that also takes a failed call, which the error type itself may be unable to decode.
fn read_as_outcome(service: &Service, ty: &TokenStream) -> TokenStream {
    let runtime = &service.runtime;
    let outcome = path_text(&quote! { #runtime::codegen::TaskOutcome });
    let read = format!("{outcome}::read");
    let bound = format!("{ty}: {outcome}");
    quote! { #[serde(deserialize_with = #read, bound(deserialize = #bound))] }
}

fn is_option(parameter: &Parameter) -> bool {
    matches!(&parameter.ty, Type::Path(path) if is_named(&path.path, "Option"))
}

/// The wire names of the optional parameters that have `#[rpc(default = ..)]`.
pub(super) fn options_with_defaults(method: &Method) -> Vec<String> {
    let has_both =
        |parameter: &&Parameter| is_option(parameter) && matches!(parameter.default, Some(ParameterDefault::Value(_)));
    method.parameters.list.iter().filter(has_both).map(Parameter::wire_name).collect()
}

/// The functions that return the defaults of parameters, and those that say whether an optional one is left out.
pub(super) fn defaults(service: &Service) -> TokenStream {
    let functions = service.methods.iter().flat_map(|method| {
        let cfgs = &method.cfgs;
        method.parameters.list.iter().filter_map(move |parameter| {
            let Some(ParameterDefault::Value(value)) = &parameter.default else { return None };
            let name = default_function(method, parameter);
            let ty = &parameter.ty;
            let mut functions = quote! { #(#cfgs)* fn #name() -> #ty { #value } };
            if is_option(parameter) {
                // A server would give a missing field its default, so `None` is left out only if that is the default.
                let omits = omission_function(method, parameter);
                let given = Ident::new("given", Span::mixed_site());
                functions.extend(quote! {
                    #(#cfgs)* fn #omits(#given: &#ty) -> bool { #given.is_none() && Self::#name().is_none() }
                });
            }
            Some(functions)
        })
    });
    let functions: Vec<_> = functions.collect();
    if functions.is_empty() {
        return TokenStream::new();
    }
    let methods = &service.names.methods;
    let quiet = super::quiet();
    quote! { #quiet impl #methods { #(#functions)* } }
}

fn default_function(method: &Method, parameter: &Parameter) -> Ident {
    // By the number of the method: two names joined by `_` may be the same for different pairs.
    format_ident!("default_{}_{}", method.index.to_string(), parameter.ident.unraw())
}

fn omission_function(method: &Method, parameter: &Parameter) -> Ident {
    format_ident!("omits_{}_{}", method.index.to_string(), parameter.ident.unraw())
}

/// The type of a method's arguments:
///
/// - If the only parameter is the whole message, its type.
/// - If the caller sends an `RpcStream<T>`, the `T`.
/// - Otherwise the generated struct, with the types of its generic fields as type arguments.
pub(super) fn ty(method: &Method) -> TokenStream {
    let Some(arguments) = &method.parameters.arguments else {
        // Without a struct, the list has exactly one parameter. `input_item` is the `T` of an `RpcStream<T>`.
        let types = method.parameters.list.iter().map(|parameter| method.input_item().unwrap_or(&parameter.ty));
        return quote! { #(#types)* };
    };
    let types: Vec<_> = generic_fields(method).map(|parameter| &parameter.ty).collect();
    let (Some(first), Some(last)) = (types.first(), types.last()) else { return quote! { #arguments } };
    // These spans make the compiler report missing traits on the types.
    let arguments = Ident::new(&arguments.to_string(), first.span());
    let close = quote_spanned! { last.span() => > };
    quote! { #arguments<#(#types),* #close }
}

/// The type of a method's arguments for decoding in place: a parameter that is written as `&str` becomes a `Text<'a>`,
/// which can borrow from the JSON. A parameter that is the whole message stays as it is.
pub(super) fn borrowed(service: &Service, method: &Method) -> TokenStream {
    let Some(arguments) = &method.parameters.arguments else { return ty(method) };
    let runtime = &service.runtime;
    let types = generic_fields(method).map(|parameter| match &parameter.written {
        Type::Reference(reference) if matches!(&*reference.elem, Type::Path(path) if path.path.is_ident("str")) => {
            quote! { #runtime::codegen::Text<'a> }
        }
        _ => parameter.ty.to_token_stream(),
    });
    quote! { #arguments<#(#types),*> }
}

/// The expression that makes the arguments from the parameters.
pub(super) fn value(method: &Method) -> TokenStream {
    let names = method.parameters.list.iter().map(|parameter| &parameter.ident);
    match &method.parameters.arguments {
        None => quote! { #(#names)* },
        Some(arguments) => quote! { #arguments { #(#names),* } },
    }
}

fn path_text(path: &TokenStream) -> String {
    tokens_text(path).replace(' ', "")
}
