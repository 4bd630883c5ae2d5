//! The items of a replicated service: its node, its server without a log, and its client. What does not depend on the
//! methods is in `traitwire_raft::replicated`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::Ident;

use super::methods::{is_borrowed, message, parameters, turbofish, whole_message};
use super::{arguments, descriptor, effects, methods, result_alias, tasks};
use crate::codegen::cfg::cfgs;
use crate::codegen::model::{Method, Names, Parameter, Service, Upgrade};
use crate::codegen::names::unused;

/// All items for an annotated trait whose methods work on a replicated state.
pub(super) fn service(service: &Service) -> TokenStream {
    let contract = contract(service);
    let arguments = arguments::all(service);
    let methods = methods::methods(service);
    let descriptor = descriptor::service(service);
    // The dispatch by wire name, such as `KvCalls`, and the aliases `KvReplica` and `KvServer` that are built on it.
    let calls = calls(service);
    let nodes = nodes(service);
    let stub = stub(service);
    let context = effects::context(service);
    let runtime = &service.runtime;
    let contract = only_for_nodes(service, quote! { #runtime::codegen::needs_raft! {} #contract });
    let nodes = only_for_nodes(service, quote! { #calls #nodes });
    let tasks = tasks::items(service);
    let context = only_for_nodes(service, quote! { #context #tasks });
    let documented = documented_contract(service);
    let warnings = result_alias::warnings(service);
    quote! { #contract #documented #arguments #methods #descriptor #nodes #stub #context #warnings }
}

/// Puts items behind the `node_feature`, if there is one. Each gets its own `#[cfg]`, so that the compiler names the
/// feature to a crate that uses an item without it.
fn only_for_nodes(service: &Service, items: TokenStream) -> TokenStream {
    let Some(cfg) = service.node_cfg() else { return items };
    match syn::parse2::<syn::File>(items) {
        Ok(syn::File { items, .. }) => quote! { #(#cfg #items)* },
        Err(error) => error.to_compile_error(),
    }
}

/// Without the `node_feature`, rustdoc gets an empty trait with the doc comment, to which that of the stub links.
fn documented_contract(service: &Service) -> Option<TokenStream> {
    let feature = service.node_feature.as_ref()?;
    let Service { visibility, ident, docs, .. } = service;
    Some(quote! {
        #[cfg(all(doc, not(feature = #feature)))]
        #[doc = #docs]
        #visibility trait #ident {}
    })
}

/// The trait as it is written, without `#[rpc]`.
fn contract(service: &Service) -> TokenStream {
    let Service { attributes, visibility, ident, supertraits, broken, .. } = service;
    let colon = (!supertraits.is_empty()).then(|| quote! { : });
    // The streams for events and live queries are generated, and are not members of the trait.
    let methods = written(service).map(|method| &method.item);
    let upgrade = service.upgrade.as_ref().map(|upgrade| &upgrade.item);
    quote! {
        #(#attributes)*
        #visibility trait #ident #colon #supertraits {
            #(#methods)*
            #upgrade
            #(#broken)*
        }
    }
}

/// The methods that the state implements. Streams are generated, and the worker implements the tasks.
fn written(service: &Service) -> impl Iterator<Item = &Method> {
    service.methods.iter().filter(|method| method.stream.is_none() && service.task(method).is_none())
}

/// The methods that clients can call.
fn offered(service: &Service) -> impl Iterator<Item = &Method> {
    service.methods.iter().filter(|method| !service.is_run_by_node(method))
}

/// Generates the type `KvCalls` for a trait `Kv`. It dispatches by wire name: `check` validates arguments, `run`
/// applies a command, and `answer` runs a query. In the results of the last two, the outer error means that the method
/// is unknown or its arguments do not fit it, and the inner result is the method's own.
fn calls(service: &Service) -> TokenStream {
    let Service { ident, runtime, visibility, .. } = service;
    let Names { service: name, calls, descriptor, .. } = &service.names;
    let docs = format!(" The methods of [`{name}`] over its state.");
    // These are match arms. Timers have none in `check`, because no client may call them.
    let checks = offered(service).map(|method| check(service, method));
    let (queries, commands): (Vec<_>, Vec<_>) = written(service).partition(|method| is_query(method));
    let commands = commands.into_iter().map(|method| run(service, method));
    let queries = queries.into_iter().map(|method| run(service, method));
    let version = service.version;
    // Sets `cx.version()` to the version of this service that is in force.
    let enter = quote! { cx.enter(&#descriptor, #version); };
    let upgrade = service.upgrade.as_ref().map(|method| upgrade(service, method, &enter));
    let optional = optional_functions(service);
    let received = received(service);
    let state = state_type(service);
    let result = quote! { ::core::result::Result };
    let text = quote! { ::std::string::String };
    let error = quote! { #runtime::RpcError };
    let quiet = super::quiet();
    quote! {
        #[doc = #docs]
        #quiet
        #[allow(missing_debug_implementations)]
        #visibility struct #calls<S>(::core::marker::PhantomData<fn() -> S>);

        #quiet
        #[allow(unused_variables)]
        #[automatically_derived]
        impl<#state: #ident + ::traitwire_raft::rsm::Snapshot> ::traitwire_raft::replicated::Replicated
            for #calls<#state>
        {
            type State = #state;

            fn services() -> ::std::vec::Vec<&'static #runtime::codegen::ServiceDescriptor> {
                ::std::vec![&#descriptor]
            }

            fn method(name: &str) -> ::core::option::Option<&'static #runtime::codegen::MethodDescriptor> {
                #descriptor.method(name)
            }

            fn check(method: &str, arguments: &str) -> #result<(), #error> {
                match method {
                    #(#checks)*
                    _ => #result::Err(#runtime::codegen::unknown_method(&[&#descriptor], method)),
                }
            }

            fn run(
                state: &mut #state,
                cx: &::traitwire_raft::rsm::ApplyContext,
                method: &str,
                arguments: &str,
            ) -> #result<#result<#text, #error>, #error> {
                #enter
                match method {
                    #(#commands)*
                    _ => #result::Err(#runtime::codegen::unknown_method(&[&#descriptor], method)),
                }
            }

            fn answer(
                state: &#state,
                cx: &::traitwire_raft::rsm::ApplyContext,
                method: &str,
                arguments: &str,
            ) -> #result<#result<#runtime::codegen::Unwritten, #error>, #error> {
                #enter
                match method {
                    #(#queries)*
                    _ => #result::Err(#runtime::codegen::unknown_method(&[&#descriptor], method)),
                }
            }

            #received
            #(#optional)*
            #upgrade
        }
    }
}

/// The type parameter for the state, wherever the trait or the checks of its parameters are named too.
fn state_type(service: &Service) -> Ident {
    let contract = &service.ident;
    let parameters = service.methods.iter().flat_map(|method| &method.parameters.list);
    let checks = parameters.filter_map(|parameter| parameter.check.as_ref());
    unused("S", &quote! { #contract #(#checks)* })
}

/// Generates the function `received`, by which an idempotency key compares the arguments of commands.
fn received(service: &Service) -> TokenStream {
    let runtime = &service.runtime;
    let stub = &service.names.stub;
    let arms = offered(service).filter(|method| !is_query(method)).map(|method| {
        let Method { cfgs, constant, .. } = method;
        let name = &method.wire_name.text;
        let types = turbofish(service, method);
        quote! { #(#cfgs)* #name => #runtime::codegen::received #types(#stub::#constant, arguments), }
    });
    quote! {
        fn received(method: &str, arguments: &str) -> ::core::option::Option<::std::string::String> {
            match method {
                #(#arms)*
                _ => ::core::option::Option::None,
            }
        }
    }
}

/// The function that recognizes the commands with `#[rpc(frees_space)]`, if there are any.
fn frees_space(service: &Service) -> Option<TokenStream> {
    let freeing = service.methods.iter().filter(|method| method.frees_space);
    let names: Vec<_> = freeing.map(|method| &method.wire_name.text).collect();
    if names.is_empty() {
        return None;
    }
    Some(quote! {
        fn frees_space(method: &str) -> bool {
            [#(#names),*].contains(&method)
        }
    })
}

/// Generates the function `upgrade_service`, which calls the trait's upgrade method if the version of this service
/// rises to `to`. `enter` is the statement that sets the service's version in the context.
fn upgrade(service: &Service, upgrade: &Upgrade, enter: &TokenStream) -> TokenStream {
    let contract = &service.ident;
    let descriptor = &service.names.descriptor;
    let ident = &upgrade.item.sig.ident;
    let cfgs = cfgs(&upgrade.item.attrs);
    let context = upgrade.has_context.then(|| quote! { cx, });
    let state = state_type(service);
    let call = quote! { <#state as #contract>::#ident(state, #context to) };
    let call = effects::with_context(service, &upgrade.item.sig, call);
    quote! {
        #(#cfgs)*
        fn upgrade_service(state: &mut #state, cx: &::traitwire_raft::rsm::ApplyContext, service: &str, to: u32) {
            if service == #descriptor.version_name() {
                #enter
                #call;
            }
        }
    }
}

/// Generates the function `parameter`. Given the wire name of a method whose only parameter is the whole message, it
/// returns the name of that parameter. `None` if there is no such method.
fn parameter(service: &Service) -> Option<TokenStream> {
    let arm = |method: &Method| {
        let cfgs = &method.cfgs;
        let name = &method.wire_name.text;
        let parameter = whole_message(method)?;
        Some(quote! { #(#cfgs)* #name => ::core::option::Option::Some(#parameter), })
    };
    let arms: Vec<_> = service.methods.iter().filter_map(arm).collect();
    (!arms.is_empty()).then(|| {
        quote! {
            fn parameter(method: &str) -> ::core::option::Option<&'static str> {
                match method {
                    #(#arms)*
                    _ => ::core::option::Option::None,
                }
            }
        }
    })
}

fn is_query(method: &Method) -> bool {
    method.idempotency == crate::Idempotency::ReadOnly
}

/// The match arm that checks the arguments of `method`.
fn check(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let stub = &service.names.stub;
    let Method { cfgs, constant, .. } = method;
    let names = method.wire_names().map(|name| &name.text);
    let types = turbofish(service, method);
    let checks = checks(service, method);
    quote! {
        #(#cfgs)*
        #(#names)|* => #runtime::codegen::check #types(#stub::#constant, arguments, |arguments| {
            #checks
            ::core::result::Result::Ok(())
        }),
    }
}

/// For each parameter with `#[rpc(check = function)]`, a statement that calls the function and returns its error, if
/// any. The statements run before a command gets into the log, and not when it is read from there: a later version may
/// refuse what an earlier one has accepted.
fn checks(service: &Service, method: &Method) -> TokenStream {
    let runtime = &service.runtime;
    let checks = method.parameters.list.iter().filter_map(|parameter| {
        let check = parameter.check.as_ref()?;
        let value = value(method, parameter);
        Some(quote! {
            if let ::core::result::Result::Err(error) = #check(&#value) {
                return ::core::result::Result::Err(#runtime::codegen::FromFailedCall::from_failed_call(error));
            }
        })
    });
    checks.collect()
}

/// The expression that reads `parameter` from the decoded arguments: `arguments.key`, or just `arguments` if the
/// parameter is the whole message.
fn value(method: &Method, parameter: &Parameter) -> TokenStream {
    let field = &parameter.ident;
    match method.parameters.arguments {
        Some(_) => quote! { arguments.#field },
        None => quote! { arguments },
    }
}

/// The match arm that decodes the arguments of a command or a query and calls it on the state.
fn run(service: &Service, method: &Method) -> TokenStream {
    let Service { ident: contract, runtime, .. } = service;
    let stub = &service.names.stub;
    let Method { cfgs, constant, .. } = method;
    let ident = method.ident();
    let names = method.wire_names().map(|name| &name.text);
    let values = method.parameters.list.iter().map(|parameter| {
        let borrow = is_borrowed(parameter).then(|| quote! { & });
        let value = value(method, parameter);
        quote! { #borrow #value }
    });
    let context = method.parameters.has_context.then(|| quote! { cx, });
    let state = state_type(service);
    let call = quote! { <#state as #contract>::#ident(state, #context #(#values),*) };
    let call = as_result(service, method, call);
    // `replied` and `replied_typed` add the reply of a command to the digest that nodes compare, and pass it on.
    let call = match (is_query(method), &method.error) {
        (true, _) => call,
        (false, None) => quote! { cx.replied(method, #call) },
        (false, Some(_)) => quote! { cx.replied_typed(method, #call) },
    };
    // A command was checked before it got into the log, so only a query is checked here.
    let checks = if is_query(method) { checks(service, method) } else { TokenStream::new() };
    let call = if checks.is_empty() {
        quote! { |arguments| #call }
    } else {
        quote! { |arguments| { #checks #call } }
    };
    let types = turbofish(service, method);
    // The runtime's functions for a method without and with an error type of its own.
    let (plain, typed) = if is_query(method) {
        (quote! { query }, quote! { query_typed })
    } else {
        (quote! { run }, quote! { run_typed })
    };
    let run = match &method.error {
        None => quote! { #runtime::codegen::#plain #types(#stub::#constant, arguments, #call) },
        Some(_) => {
            let run = quote! { #runtime::codegen::#typed #types(#stub::#constant, arguments, status, #call) };
            // Defines `status`, through which the error type chooses its code.
            methods::with_status(service, method, &run)
        }
    };
    quote! {
        #(#cfgs)*
        #(#names)|* => #run,
    }
}

/// Wraps the call of a method in its context and its savepoint. The expression is a result, also if the method returns
/// its reply alone.
fn as_result(service: &Service, method: &Method, call: TokenStream) -> TokenStream {
    let signature = &method.item.sig;
    if service.is_timer(method) {
        let state = state_type(service);
        let run = if method.is_infallible {
            quote! { run_timer }
        } else {
            quote! { run_fallible_timer }
        };
        // A panic is caught within the typed context, which must hand back what it has borrowed.
        let call = quote! { ::traitwire_raft::replicated::#run(state, cx, |state: &mut #state| #call) };
        return effects::with_context(service, signature, call);
    }
    let call = effects::with_context(service, signature, call);
    let call = match service.atomic_since {
        Some(since) if !is_query(method) => atomically(service, method, since, call),
        Some(_) | None => call,
    };
    if method.is_infallible {
        quote! { ::core::result::Result::Ok(#call) }
    } else {
        call
    }
}

/// Further functions of the trait `Replicated`. Each is generated only if some method needs it.
fn optional_functions(service: &Service) -> [Option<TokenStream>; 5] {
    [
        frees_space(service),
        effects::is_timer(service),
        tasks::declarations(service),
        parameter(service),
        result_alias::for_check(service),
    ]
}

/// Wraps the call of a command in a savepoint, if it can fail. `since` is the first atomic version of its service.
fn atomically(service: &Service, method: &Method, since: u32, call: TokenStream) -> TokenStream {
    let state = state_type(service);
    let arguments = quote! { state, cx, #since, |state: &mut #state| #call };
    if !method.is_infallible {
        quote! { ::traitwire_raft::replicated::atomically(#arguments) }
    } else if result_alias::is_possible(method) {
        result_alias::atomically(service, method, &arguments)
    } else {
        call
    }
}

/// The node and the server without a log.
fn nodes(service: &Service) -> TokenStream {
    let visibility = &service.visibility;
    let Names { service: name, calls, replica, server, .. } = &service.names;
    let replica_docs =
        format!(" A node of the replicated service [`{name}`], opened with `{replica}::open(config, state)`.");
    let server_docs = format!(" Serves [`{name}`] from memory, without a log: `{server}::local(state)`.");
    let quiet = super::quiet();
    quote! {
        #[doc = #replica_docs]
        #quiet
        #visibility type #replica<S> = ::traitwire_raft::replicated::Replica<#calls<S>>;

        #[doc = #server_docs]
        #quiet
        #visibility type #server<S> = ::traitwire_raft::replicated::LocalServer<#calls<S>>;
    }
}

/// The client. Its methods are those of the trait, but `async`, and they can fail.
fn stub(service: &Service) -> TokenStream {
    let name = &service.names.service;
    let visibility = &service.visibility;
    let docs = format!(" The client of [`{name}`]. Its methods are those of the trait, made as calls.");
    let methods = offered(service).map(|method| stub_method(service, method)).collect();
    let client = service.client_crate();
    let cluster = quote! {
        /// Calls a cluster, of which it needs the URL of one node. The client finds the leader, and a command takes
        /// effect once, however often it has to be sent.
        ///
        /// # Panics
        /// Panics if the list of URLs is empty.
        #visibility fn cluster<U: ::core::convert::Into<::std::string::String>>(
            urls: impl ::core::iter::IntoIterator<Item = U>,
        ) -> Self {
            Self::new(#client::client::ClusterTransport::new(urls).into_client())
        }
    };
    let declaration = super::stub::declaration(service, &docs, &cluster, &methods);
    let stub = &service.names.stub;
    let quiet = super::quiet();
    quote! {
        #declaration

        #quiet
        impl #client::replicated::ConnectStub for #stub {
            fn connect(url: impl ::core::convert::Into<::std::string::String>) -> Self {
                Self::cluster([url])
            }
        }

        #[allow(unused_imports, unreachable_pub)]
        #visibility use #client::replicated::ConnectStub as _;
    }
}

/// The `async` method of the client that calls `method`.
fn stub_method(service: &Service, method: &Method) -> TokenStream {
    let Service { runtime, visibility, .. } = service;
    let Method { reply, constant, .. } = method;
    let ident = method.ident();
    let attributes = &method.item.attrs;
    let parameters = parameters(method);
    let arguments = message(method);
    let failed = quote! { #runtime::RpcError };
    // The runtime's function that makes the call, and the two types of its result.
    let (ask, reply, error) = match (&method.stream, &method.error) {
        (Some(_), _) => (quote! { ask_for_stream }, quote! { #runtime::RpcStream<#reply> }, failed),
        (None, None) => (quote! { ask }, quote! { #reply }, failed),
        (None, Some(error)) => (quote! { ask_typed }, quote! { #reply }, quote! { #error }),
    };
    let types = turbofish(service, method);
    quote! {
        #(#attributes)*
        #visibility async fn #ident(&self, #parameters) -> ::core::result::Result<#reply, #error> {
            #runtime::codegen::#ask #types(&self.client, Self::#constant, #arguments).await
        }
    }
}
