//! Tokens -> model: the tasks of a replicated service, and the methods that get their outcomes.
//!
//! A mistake is reported once, and then put right where that is possible, so that the code which starts the task or
//! implements it gets no second error.

use syn::ext::IdentExt;
use syn::{FnArg, Ident, TraitItemFn, parse_quote};

use super::effects::check_run_by_node;
use super::output::is_stream;
use super::parameters::is_context;
use super::{Owner, Style, method};
use crate::Idempotency;
use crate::codegen::attributes::{MethodAttributes, TASK_OPTIONS};
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::{Method, OUTCOME, Parameter, Service, Task};
use crate::codegen::names;

/// The options that a task shares with other methods.
const SHARED_OPTIONS: [&str; 3] = ["task", "name", "timeout"];

/// Parses a method with the option `task`, and adds it to the tasks of `service`. `None` if it has no usable signature.
pub(super) fn parse(
    index: usize,
    item: &mut TraitItemFn,
    owner: Owner<'_>,
    service: &mut Service,
    diagnostics: &mut Diagnostics,
) -> Option<Method> {
    // `method::parse` reports the mistakes in the options.
    let attributes = MethodAttributes::parse(&item.attrs, &mut Diagnostics::default());
    if owner.style == Style::Async {
        let message = "only a replicated service has tasks: add `replicated` to `#[service]`";
        diagnostics.report(&attributes.task, message);
        return None;
    }
    let is_known = |name: &&Ident| SHARED_OPTIONS.iter().chain(&TASK_OPTIONS).any(|option| *name == option);
    if let Some(other) = attributes.names.iter().find(|name| !is_known(name)) {
        let remedy = if other == "retry" { "write `attempts = 8`".to_owned() } else { format!("remove `{other}`") };
        diagnostics.report(other, format_args!("a task has no option `{other}`: {remedy}"));
        item.attrs.retain(|attribute| !names::is_named(attribute.path(), "rpc"));
        item.attrs.push(parse_quote!(#[rpc(task)]));
    }
    make_ordinary(item, owner.context, diagnostics);

    let mut parsed = None;
    if is_stream(&item.sig) {
        diagnostics.report(&item.sig.output, "a task has one outcome, and cannot return a stream");
        item.attrs.retain(|attribute| !names::is_named(attribute.path(), "rpc"));
    } else {
        parsed = method::parse(index, item, Owner { style: Style::Async, context: None, ..owner }, diagnostics);
    }
    let Some(method) = parsed else {
        service.broken_tasks.push(item.clone());
        return None;
    };
    if let Some(stream) = method.input_item() {
        diagnostics.report(stream, "the arguments of a task are stored, and cannot be a stream: take a `Vec`");
        service.broken_tasks.push(item.clone());
        return None;
    }
    service.tasks.push(Task { ident: method.ident().clone(), options: attributes.task_options });
    Some(method)
}

/// Gives a task the signature of a method of an ordinary service, so that the same code parses both.
fn make_ordinary(item: &mut TraitItemFn, context: Option<&Ident>, diagnostics: &mut Diagnostics) {
    let name = &item.sig.ident;
    let is_of_state = |input: &FnArg| match input {
        FnArg::Receiver(_) => true,
        FnArg::Typed(input) => is_context(&input.ty, context),
    };
    if let Some(input) = item.sig.inputs.iter().find(|input| is_of_state(input)) {
        let message = "a task runs outside the state, and has neither `self` nor a context: pass it what it needs";
        diagnostics.report(input, message);
    } else if item.sig.asyncness.is_none() {
        diagnostics.report(item.sig.fn_token, format_args!("a task waits for outside work: write `async fn {name}`"));
    } else if let Some(body) = &item.default {
        diagnostics.report(body, "a task has no body here: implement it in the generated trait that ends in `Tasks`");
    }
    let inputs = std::mem::take(&mut item.sig.inputs).into_iter().filter(|input| !is_of_state(input));
    item.sig.inputs = std::iter::once(parse_quote!(&self)).chain(inputs).collect();
    item.sig.asyncness.get_or_insert_default();
    item.default = None;
    item.semi_token.get_or_insert_default();
}

/// Makes the `then` of each task a method that only the node calls. One that cannot be is reported and forgotten.
pub(super) fn link_thens(service: &mut Service, diagnostics: &mut Diagnostics) {
    // A `then` counts as taken only once it is linked, so all are taken out first.
    let names: Vec<_> = service.tasks.iter_mut().map(|task| task.options.then.take()).collect();
    for (place, name) in names.into_iter().enumerate() {
        let Some(name) = name else { continue };
        let task_name = &service.tasks[place].ident;
        let Some(task) = service.methods.iter().find(|method| method.ident() == task_name).cloned() else { continue };
        let Some(then) = service.methods.iter().position(|method| *method.ident() == name) else {
            let is_broken = service.broken.iter().chain(&service.broken_tasks).any(|item| item.sig.ident == name);
            if !is_broken {
                let signature = then_signature(&name, &task);
                diagnostics.report(&name, format_args!("the trait has no method `{name}`: add `{signature}`"));
            }
            continue;
        };
        let before = diagnostics.count();
        check_then(&name, &task, &service.methods[then], service, diagnostics);
        if diagnostics.count() == before {
            take_wire_form(&service.ident, &task, &mut service.methods[then]);
            service.tasks[place].options.then = Some(name);
        }
    }
}

/// Reports at most one reason why `then` cannot get the outcome of `task`. `option` is its name in the task's options.
/// The compiler compares the types.
fn check_then(option: &Ident, task: &Method, then: &Method, service: &Service, diagnostics: &mut Diagnostics) {
    let parameters = &then.parameters.list;
    let written = then.written.as_ref();
    let with_options = written.iter().flat_map(|written| &written.sig.inputs).find_map(|input| match input {
        FnArg::Typed(input) => input.attrs.first(),
        FnArg::Receiver(_) => None,
    });
    if service.is_run_by_node(then) {
        let message =
            format_args!("`{option}` is a task, a timer or the `then` of another task: add a method for this");
        diagnostics.report(option, message);
    } else if then.idempotency == Idempotency::ReadOnly {
        diagnostics.report(then.ident(), "a `then` method runs as a command: take `&mut self`");
    } else if parameters.len() != task.parameters.list.len() + 1 {
        let signature = then_signature(option, task);
        let message =
            format_args!("a `then` method takes the parameters of its task, and then its result: `{signature}`");
        diagnostics.report(then.ident(), message);
    } else if let Some(taken) = task.parameters.list.iter().find(|parameter| parameter.wire_name() == OUTCOME) {
        diagnostics.report(&taken.ident, "the `then` method gets the result under this name: choose another");
    } else if let Some(attribute) = with_options {
        diagnostics.report(attribute, "a `then` method has the options of its task's parameters: remove this");
    } else if let Some(written) = written {
        let attributes = MethodAttributes::parse(&written.attrs, &mut Diagnostics::default());
        check_run_by_node("a `then` method", &then.item.sig, &attributes, diagnostics);
    }
}

/// Gives the parameters of `then` the names and the defaults of its task, since it reads that one's stored arguments.
fn take_wire_form(service: &Ident, task: &Method, then: &mut Method) {
    then.parameters.arguments = Some(names::arguments(service, then.ident()));
    let mut given = task.parameters.list.iter();
    for parameter in &mut then.parameters.list {
        match given.next() {
            Some(given) => {
                parameter.name = Some(given.wire_name());
                parameter.default.clone_from(&given.default);
                parameter.schema.clone_from(&given.schema);
            }
            None => parameter.name = Some(OUTCOME.to_owned()),
        }
    }
}

/// The signature that a `then` with this name could have.
fn then_signature(name: &Ident, task: &Method) -> String {
    let text = super::types::type_text;
    let written = |Parameter { ident, ty, .. }: &Parameter| format!(", {}: {}", ident.unraw(), text(ty));
    let parameters: String = task.parameters.list.iter().map(written).collect();
    let result = match &task.error {
        Some(error) => format!("Result<{}, {}>", text(&task.reply), text(error)),
        None => format!("RpcResult<{}>", text(&task.reply)),
    };
    format!("fn {name}(&mut self{parameters}, {OUTCOME}: {result})")
}
