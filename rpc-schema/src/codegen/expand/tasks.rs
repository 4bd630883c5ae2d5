//! The items for the tasks of a replicated service. For a trait `Shop`, they are `ShopTasks`, which the worker
//! implements, its mock, and what `cx.task(key)` returns.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Ident, TraitItemFn};

use super::contract::output;
use super::methods::{message, parameters, turbofish};
use crate::codegen::model::{Method, Service, Task};
use crate::codegen::names::{mock_setter, unused};

/// All items. A service without tasks gets only an empty `RunsTasksWith`, so that it can share a log with one that has.
pub(super) fn items(service: &Service) -> TokenStream {
    let functions = functions(service);
    let (Some(context), true) = (&service.context, service.has_tasks) else { return functions };
    let worker = worker_trait(service);
    let starter = starter(service, context);
    let mock = mock(service);
    let types = tasks(service).map(|(task, method)| same_types(service, task, method));
    quote! { #functions #worker #starter #mock #(#types)* }
}

/// Each task with its method.
fn tasks(service: &Service) -> impl Iterator<Item = (&Task, &Method)> {
    service.methods.iter().filter_map(|method| Some((service.task(method)?, method)))
}

fn then_of<'a>(service: &'a Service, task: &Task) -> Option<&'a Method> {
    service.methods.iter().find(|method| Some(method.ident()) == task.options.then.as_ref())
}

fn name(service: &Service, suffix: &str) -> Ident {
    format_ident!("{}{suffix}", service.ident.unraw(), span = service.ident.span())
}

/// The name of the parameter `&Task`. Its span keeps it apart from a parameter of the author's that is called `task`.
fn task_parameter() -> Ident {
    Ident::new("task", Span::mixed_site())
}

/// The function `tasks` of the trait `Replicated`, if there are any.
pub(super) fn declarations(service: &Service) -> Option<TokenStream> {
    let stub = &service.names.stub;
    let declared = tasks(service).map(|(task, method)| {
        let Method { cfgs, constant, .. } = method;
        let types = turbofish(service, method);
        let then = then_of(service, task).map(|then| &then.constant).into_iter();
        let attempts = task.options.attempts.into_iter();
        let backoff_ms = task.options.backoff_ms.into_iter();
        let concurrency = task.options.concurrency.into_iter();
        quote! {
            #(#cfgs)*
            {
                #[allow(unused_mut)]
                let mut task = ::traitwire_raft::replicated::TaskType::new #types(#stub::#constant);
                #(task.then = ::core::option::Option::Some(#stub::#then);)*
                #(task.attempts = #attempts;)*
                #(task.backoff = ::core::time::Duration::from_millis(#backoff_ms);)*
                #(task.concurrency = #concurrency;)*
                task
            }
        }
    });
    service.has_tasks.then(|| {
        quote! {
            fn tasks() -> ::std::vec::Vec<::traitwire_raft::replicated::TaskType> {
                ::std::vec::Vec::from([#(#declared),*])
            }
        }
    })
}

/// The implementation of `RunsTasksWith`, which finds the function of each task in a worker.
fn functions(service: &Service) -> TokenStream {
    let contract = &service.ident;
    let calls = &service.names.calls;
    let stub = &service.names.stub;
    let worker_trait = name(service, "Tasks");
    let state = unused("S", contract);
    let worker = unused("W", contract);
    let raft = quote! { ::traitwire_raft::replicated };
    let arms = tasks(service).map(|(_, method)| {
        let Method { cfgs, constant, index, .. } = method;
        let methods = &service.names.methods;
        let ident = method.ident();
        let wire_name = &method.wire_name.text;
        let fields = method.parameters.list.iter().map(|parameter| &parameter.ident);
        let function = quote! {
            #raft::task_function::<#methods, #index, #worker, _>(
                #stub::#constant,
                status,
                worker,
                |worker, task, arguments| async move {
                    <#worker as #worker_trait>::#ident(&worker, &task, #(arguments.#fields),*).await
                },
            )
        };
        let function = super::methods::with_status(service, method, &function);
        quote! {
            #(#cfgs)*
            #wire_name => ::core::option::Option::Some(#function),
        }
    });
    let bound = service.has_tasks.then(|| quote! { : #worker_trait });
    let function = service.has_tasks.then(|| {
        quote! {
            #[allow(unused_variables)]
            fn task_function(
                worker: &::std::sync::Arc<#worker>,
                task: &str,
            ) -> ::core::option::Option<#raft::TaskFunction> {
                match task {
                    #(#arms)*
                    _ => ::core::option::Option::None,
                }
            }
        }
    });
    let quiet = super::quiet();
    quote! {
        #quiet
        #[automatically_derived]
        impl<#state: #contract + ::traitwire_raft::rsm::Snapshot, #worker #bound> #raft::RunsTasksWith<#worker>
            for #calls<#state>
        {
            #function
        }
    }
}

/// The signature of a task's function. An implementation may write it as an `async fn`.
fn signature(method: &Method) -> TokenStream {
    let ident = method.ident();
    let task = task_parameter();
    let parameters = parameters(method);
    let output = output(method);
    quote! {
        fn #ident(&self, #task: &::traitwire_raft::replicated::Task, #parameters)
            -> impl ::core::future::Future<Output = #output> + ::core::marker::Send
    }
}

/// The parameters of a task with errors, as they are written.
fn written_parameters(item: &TraitItemFn) -> impl Iterator<Item = &syn::FnArg> {
    item.sig.inputs.iter().skip(1)
}

/// The trait that the worker implements.
fn worker_trait(service: &Service) -> TokenStream {
    let visibility = &service.visibility;
    let worker_trait = name(service, "Tasks");
    let docs = format!(
        " Does the outside work of [`{}`]. Each function runs at the leader, at least once for each task.",
        service.names.service
    );
    let functions = tasks(service).map(|(_, method)| {
        let attributes = &method.item.attrs;
        let signature = signature(method);
        quote! { #(#attributes)* #signature; }
    });
    let broken = service.broken_tasks.iter().map(|item| {
        let syn::Signature { ident, output, .. } = &item.sig;
        let parameters = written_parameters(item);
        quote! {
            #[allow(async_fn_in_trait, unused_variables)]
            async fn #ident(&self, _: &::traitwire_raft::replicated::Task, #(#parameters),*) #output {
                ::core::unreachable!()
            }
        }
    });
    let quiet = super::quiet();
    quote! {
        #[doc = #docs]
        #quiet
        #[allow(missing_docs)]
        #visibility trait #worker_trait: ::core::marker::Send + ::core::marker::Sync + 'static {
            #(#functions)*
            #(#broken)*
        }
    }
}

/// The type whose methods start tasks, and the method `task` of the typed context.
fn starter(service: &Service, context: &Ident) -> TokenStream {
    let visibility = &service.visibility;
    let stub = &service.names.stub;
    let descriptor = &service.names.descriptor;
    let starter = name(service, "TaskStarter");
    let docs =
        format!(" The tasks of [`{}`]. Each method starts one, and returns whether it is new.", service.names.service);
    let methods = tasks(service).map(|(_, method)| {
        let attributes = &method.item.attrs;
        let ident = method.ident();
        let constant = &method.constant;
        let types = turbofish(service, method);
        let parameters = parameters(method);
        let message = message(method);
        quote! {
            #(#attributes)*
            #visibility fn #ident(self, #parameters) -> bool {
                self.0.start #types(#stub::#constant, &#message)
            }
        }
    });
    let broken = service.broken_tasks.iter().map(|item| {
        let ident = &item.sig.ident;
        let parameters = written_parameters(item);
        quote! { #[allow(unused_variables)] #visibility fn #ident(self, #(#parameters),*) -> bool { false } }
    });
    let quiet = super::quiet();
    quote! {
        #[doc = #docs]
        #quiet
        #[derive(::core::fmt::Debug)]
        #[must_use = "the task is started by calling its method"]
        #visibility struct #starter<'a>(::traitwire_raft::replicated::Unstarted<'a>);

        #quiet
        #[allow(missing_docs, clippy::must_use_candidate)]
        impl #starter<'_> {
            #(#methods)*
            #(#broken)*
        }

        #quiet
        impl #context {
            /// A task with this key, which its function gets as the idempotency key. The method that is called next
            /// starts it, unless that method has a task with this key whose `then` has not begun.
            #visibility fn task(&self, key: impl ::core::fmt::Display) -> #starter<'_> {
                #starter(::traitwire_raft::replicated::Unstarted::new(&self.0, &#descriptor, key))
            }
        }
    }
}

/// A worker whose answers are closures. It exists if the runtime has the feature `testing`.
fn mock(service: &Service) -> TokenStream {
    let Service { runtime, visibility, .. } = service;
    let worker_trait = name(service, "Tasks");
    let mock = name(service, "TasksMock");
    let docs = format!(" A [`{worker_trait}`] for tests, whose answers are closures. An attempt without one fails.");
    let mut fields = Vec::new();
    let mut setters = Vec::new();
    let mut functions = Vec::new();
    for (_, method) in tasks(service) {
        let cfgs = &method.cfgs;
        let ident = method.ident();
        let setter = mock_setter(ident);
        let closure = closure(method);
        let docs = format!(" Ends each attempt of `{}` with the result of `answer`.", method.wire_name.text);
        fields.push(quote! { #(#cfgs)* #ident: ::core::option::Option<::std::sync::Arc<dyn #closure>> });
        setters.push(quote! {
            #(#cfgs)*
            #[doc = #docs]
            #[must_use]
            #visibility fn #setter(mut self, answer: impl #closure + 'static) -> Self {
                self.#ident = ::core::option::Option::Some(::std::sync::Arc::new(answer));
                self
            }
        });
        functions.push(mock_function(service, method, &mock));
    }
    let quiet = super::quiet();
    quote! {
        #runtime::codegen::if_testing! {
            #[doc = #docs]
            #quiet
            #[allow(missing_debug_implementations)]
            #[derive(::core::default::Default, ::core::clone::Clone)]
            #visibility struct #mock {
                #(#fields,)*
            }

            #quiet
            impl #mock {
                /// A mock without answers.
                #visibility fn new() -> Self {
                    ::core::default::Default::default()
                }

                #(#setters)*
            }

            #quiet
            #[automatically_derived]
            impl #worker_trait for #mock {
                #(#functions)*
            }
        }
    }
}

/// The bounds of the closure that answers a task in the mock.
fn closure(method: &Method) -> TokenStream {
    let types = method.parameters.list.iter().map(|parameter| &parameter.ty);
    let output = output(method);
    quote! {
        ::core::ops::Fn(&::traitwire_raft::replicated::Task, #(#types),*) -> #output
            + ::core::marker::Send
            + ::core::marker::Sync
    }
}

fn mock_function(service: &Service, method: &Method, mock: &Ident) -> TokenStream {
    let runtime = &service.runtime;
    let cfgs = &method.cfgs;
    let ident = method.ident();
    let signature = signature(method);
    let task = task_parameter();
    let answer = Ident::new("answer", Span::mixed_site());
    let parameters = method.parameters.list.iter().map(|parameter| &parameter.ident);
    let types = turbofish(service, method);
    let message =
        format!("`{mock}` has no answer for `{}`: set one with `{}`", method.wire_name.text, mock_setter(ident));
    let error = quote! { #runtime::codegen::unanswered #types(#message) };
    quote! {
        #(#cfgs)*
        #signature {
            ::core::future::ready(match &self.#ident {
                ::core::option::Option::Some(#answer) => #answer(#task, #(#parameters),*),
                ::core::option::Option::None => ::core::result::Result::Err(#error),
            })
        }
    }
}

/// An item that fails to compile unless the `then` of a task takes the task's parameters and its result.
fn same_types(service: &Service, task: &Task, method: &Method) -> Option<TokenStream> {
    let runtime = &service.runtime;
    let then = then_of(service, task)?;
    let parameters = method.parameters.list.iter().map(|parameter| &parameter.ty);
    let given = parameters.map(|ty| quote! { #ty }).chain([output(method)]);
    let assertions = then.parameters.list.iter().zip(given).map(|(taken, given)| {
        let taken = &taken.ty;
        quote_spanned! { taken.span() => assert_given_by_task::<#taken, #given>(); }
    });
    let cfgs = method.cfgs.iter().chain(&then.cfgs);
    let quiet = super::quiet();
    Some(quote! {
        #(#cfgs)*
        #quiet
        const _: () = {
            use #runtime::codegen::assert_given_by_task;
            #(#assertions)*
        };
    })
}
