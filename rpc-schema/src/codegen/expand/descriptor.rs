//! The descriptors of the service and its methods, as static data.

use proc_macro2::{Literal, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::LitInt;
use syn::ext::IdentExt;

use super::methods::{error_probe, turbofish};
use crate::codegen::fingerprint;
use crate::codegen::model::{Grpc, Method, Parameter, ResumeFields, Service, Stream, WireName};
use crate::codegen::names::variant;
use crate::codegen::parse::docs_expression;

/// The static descriptor of the service.
pub(super) fn service(service: &Service) -> TokenStream {
    let Service { runtime, visibility, ident, docs, prefix, .. } = service;
    let docs = docs_expression(&service.attributes, docs);
    let name = &service.names.service;
    let descriptor = &service.names.descriptor;
    // No client calls a timer or a task, so those have lists of their own.
    let methods = constants(service, |method| !service.is_run_by_node(method));
    let reserved = texts(&service.reserved);
    let is_internal = service.is_internal;
    let is_replicated = service.is_replicated;
    let fingerprint = LitInt::new(&format!("{:#018x}", fingerprint::fingerprint(service)), Span::call_site());
    let compat = variant(service.compat);
    let item_docs = format!(" Describes the service [`{name}`]: its methods, their attributes and their schemas.");
    // With the span of the trait's name, these refer to the trait and not to the attribute.
    let file = quote_spanned! { ident.span() => ::core::file!() };
    let line = quote_spanned! { ident.span() => ::core::line!() };
    let replication = replication(service);
    let (needs_feature, grpc) = grpc(service).unzip();
    let quiet = super::quiet();
    quote! {
        #needs_feature

        #[doc = #item_docs]
        #quiet
        #visibility static #descriptor: #runtime::codegen::ServiceDescriptor = #runtime::codegen::ServiceDescriptor {
            prefix: #prefix,
            docs: #docs,
            compat: #runtime::codegen::Compat::#compat,
            is_internal: #is_internal,
            is_replicated: #is_replicated,
            methods: #methods,
            reserved: &[#(#reserved),*],
            fingerprint: #fingerprint,
            file: #file,
            line: #line,
            #replication
            #grpc
            ..#runtime::codegen::ServiceDescriptor::new(#name)
        };
    }
}

/// The descriptors of some methods, as a slice.
fn constants(service: &Service, is_wanted: impl Fn(&Method) -> bool) -> TokenStream {
    let stub = &service.names.stub;
    let methods = service.methods.iter().filter(|method| is_wanted(method));
    let methods = methods.map(|Method { cfgs, constant, .. }| quote! { #(#cfgs)* #stub::#constant });
    quote! { &[#(#methods),*] }
}

/// The fields that only a replicated service sets, as far as they differ from the defaults.
fn replication(service: &Service) -> TokenStream {
    let Service { runtime, version, oldest, .. } = service;
    let mut fields = TokenStream::new();
    if *version > 1 {
        fields.extend(quote! { version: #version, oldest: #oldest, });
    }
    if let Some(since) = service.atomic_since {
        fields.extend(quote! { atomic_since: ::core::option::Option::Some(#since), });
    }
    if let Some(state) = &service.state {
        let node_cfg = service.node_cfg();
        fields.extend(quote! {
            #node_cfg
            state: ::core::option::Option::Some(|generator| {
                #[allow(unused_imports)]
                use ::traitwire_raft::replicated::WithoutDefault as _;
                let describe = #runtime::codegen::state_schema::<#state>;
                ::traitwire_raft::replicated::DeclaredState::<#state>::schema(generator, describe)
            }),
        });
    }
    if service.methods.iter().any(|method| service.is_timer(method)) {
        let timers = constants(service, |method| service.is_timer(method));
        fields.extend(quote! { timers: #timers, });
    }
    if service.has_tasks {
        let tasks = constants(service, |method| service.task(method).is_some());
        fields.extend(quote! { tasks: #tasks, });
    }
    if let Some(seconds) = service.keep_keys_seconds {
        fields.extend(quote! { keep_keys: ::core::time::Duration::from_secs(#seconds), });
    }
    fields
}

/// An item that fails to compile if the runtime lacks its feature for gRPC, and the descriptor's field `grpc`. `None`
/// without the option `grpc`.
fn grpc(service: &Service) -> Option<(TokenStream, TokenStream)> {
    let runtime = &service.runtime;
    let Grpc { name, numbers, file_options } = &service.grpc;
    let name = name.as_ref()?;
    // The services of the store and of its nodes also exist in binaries without the feature.
    let is_ours = name.value().starts_with("traitwire.");
    let node_cfg = service.node_cfg();
    let needs_feature = (!is_ours).then(|| quote! { #node_cfg #runtime::codegen::needs_grpc! {} });
    // With the span of the path, `include_str!` resolves it relative to the file of the trait.
    let numbers = numbers.as_ref().map(|path| quote_spanned! { path.span() => (#path, ::core::include_str!(#path)) });
    let numbers = option(numbers);
    let method_names = service.grpc_method_names().map(|(method, name)| quote! { (#method, #name) });
    let file_options = file_options.iter().map(|(option, value)| quote! { (#option, #value) });
    let denies_unknown = service.argument_checks.unknown_fields == Some("Deny");
    let refuses_typos = service.argument_checks.unknown_fields == Some("Typos");
    let options = quote! {
        grpc: ::core::option::Option::Some(#runtime::codegen::GrpcOptions {
            name: #name,
            numbers: #numbers,
            method_names: &[#(#method_names),*],
            file_options: &[#(#file_options),*],
            denies_unknown: #denies_unknown,
            refuses_typos: #refuses_typos,
        }),
    };
    Some((needs_feature.unwrap_or_default(), options))
}

/// The descriptor of a method, a constant of the stub.
pub(super) fn method(service: &Service, method: &Method) -> TokenStream {
    let Service { runtime, visibility, .. } = service;
    let Method { cfgs, constant, docs, detach, urgent, .. } = method;
    let docs = docs_expression(&method.item.attrs, docs);
    let name = &method.wire_name.text;
    let aliases = texts(&method.aliases);
    let idempotency = variant(method.idempotency);
    let timeout_ms = option(method.timeout_ms.map(Literal::u64_unsuffixed));
    let retries = option(method.retries.map(Literal::u32_unsuffixed));
    let hedge_ms = option(method.hedge_ms.map(Literal::u64_unsuffixed));
    let deprecated = option(method.deprecated.as_deref());
    let parameters = parameters(service, method);
    let types = turbofish(service, method);
    let error = option(method.error.as_ref().map(|_| error(service, method)));
    let stream = stream(service, method);
    let takes_stream = method.input_item().map(|_| quote! { takes_stream: true, });
    let tool = method.tool.map(variant);
    let tool = tool.map(|offer| quote! { tool: ::core::option::Option::Some(#runtime::codegen::ToolOffer::#offer), });
    let item_docs = format!(" Describes `{name}`: its attributes and its schemas.");
    quote! {
        #(#cfgs)*
        #[doc = #item_docs]
        #visibility const #constant: &'static #runtime::codegen::MethodDescriptor =
            &#runtime::codegen::MethodDescriptor {
            aliases: &[#(#aliases),*],
            docs: #docs,
            idempotency: #runtime::codegen::Idempotency::#idempotency,
            timeout_ms: #timeout_ms,
            retries: #retries,
            hedge_ms: #hedge_ms,
            detach: #detach,
            urgent: #urgent,
            deprecated: #deprecated,
            parameters: #parameters,
            stream: #stream,
            error: #error,
            #takes_stream
            #tool
            ..#runtime::codegen::method_descriptor #types(#name)
        };
    }
}

/// The expression for the descriptor's field `stream`: a `StreamDescriptor`, or `None` for a single reply.
fn stream(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let descriptor = method.stream.as_ref().map(|Stream { resume, heartbeat_ms }| {
        let heartbeat_ms = Literal::u64_unsuffixed(*heartbeat_ms);
        let resume = option(resume.as_ref().map(|fields| self::resume(service, method, fields)));
        quote! { #runtime::codegen::StreamDescriptor { resume: #resume, heartbeat_ms: #heartbeat_ms } }
    });
    option(descriptor)
}

/// The wire names of the fields by which a client resumes the method's stream.
fn resume(service: &Service, method: &Method, fields: &ResumeFields) -> TokenStream {
    let runtime = &service.runtime;
    let argument = match method.parameters.list.iter().find(|parameter| parameter.ident == fields.argument) {
        Some(parameter) if method.parameters.arguments.is_some() => parameter.wire_name(),
        // The only parameter is the whole message, and the option names a field of it.
        Some(_) | None => fields.argument.unraw().to_string(),
    };
    let item = fields.item.unraw().to_string();
    quote! { #runtime::codegen::Resume { argument: #argument, item: #item } }
}

/// The `ErrorDescriptor` of the method's own error.
///
/// A macro cannot see whether the error type is a `ServiceError`, so the compiler decides. `probe` is a value that is
/// generic over that type. Its method `codes` resolves to the trait `HasCodes` for a `ServiceError`, and else to
/// the fallback `NoCodes`. `status` works the same way.
fn error(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let probe = error_probe(service, method);
    let types = turbofish(service, method);
    quote! {
        #runtime::codegen::ErrorDescriptor {
            codes: || {
                #[allow(unused_imports)]
                use #runtime::codegen::{HasCodes as _, NoCodes as _};
                #probe.codes()
            },
            response: |method, error| {
                #[allow(unused_imports)]
                use #runtime::codegen::{HasStatus as _, NoStatus as _};
                #runtime::codegen::error_response #types(method, #probe.status(), error)
            },
            ..#runtime::codegen::error_descriptor #types()
        }
    }
}

/// The expression for the descriptor's field `parameters`: one whole message, or the wire names of the fields.
fn parameters(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    if method.parameters.arguments.is_none() {
        return quote! { #runtime::codegen::Parameters::Message };
    }
    let names = method.parameters.list.iter().map(Parameter::wire_name);
    quote! { #runtime::codegen::Parameters::Fields(&[#(#names),*]) }
}

/// The expression `Some(value)` or `None`. Interpolating an `Option` would emit the bare value or nothing.
fn option(value: Option<impl quote::ToTokens>) -> TokenStream {
    match value {
        Some(value) => quote! { ::core::option::Option::Some(#value) },
        None => quote! { ::core::option::Option::None },
    }
}

fn texts(names: &[WireName]) -> impl Iterator<Item = &String> {
    names.iter().map(|name| &name.text)
}
