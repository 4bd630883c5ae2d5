//! Tokens -> model: the trait as a whole. Errors are reported, and everything that can be understood still gets into
//! the model.

mod effects;
mod followed;
mod method;
mod output;
mod parameters;
mod task;
mod types;
mod upgrade;

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote};
use syn::{Attribute, Ident, ImplItem, Item, ItemImpl, ItemTrait, Path, TraitItem, TypeParamBound, parse_quote};

use super::attributes::{ServiceAttributes, conditional, has_option, is_rpc, text_value};
use super::cfg::cfgs;
use super::diagnostics::Diagnostics;
use super::model::{Method, Names, Service};
use super::names::{self, is_named};
use super::rustdoc::written_form;
use super::validate::validate;
pub(super) use effects::takes_typed_context;

/// What a method needs to know of its trait.
#[derive(Clone, Copy)]
struct Owner<'a> {
    name: &'a Ident,
    prefix: &'a str,
    style: Style,
    /// The name of its typed context, if it has one.
    context: Option<&'a Ident>,
}
use upgrade::UpgradeSearch;

/// How the methods of a trait are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// `async`, with `&self` and owned parameters.
    Async,
    /// Ordinary methods over a state that every node of a cluster keeps.
    Replicated,
}

/// What an annotated item is.
pub(super) enum Parsed {
    /// A service.
    Service(Box<Service>),
    /// A trait that can only be emitted as it is, and the path of the runtime.
    TraitOnly(Box<ItemTrait>, Path),
    /// A trait with a `#[cfg]` below `#[service]`, which the compiler has not evaluated yet.
    Conditional(TokenStream),
    /// An implementation of a service, and the path of the runtime.
    Implementation(Box<ItemImpl>, Path),
    /// Tokens that are not an item, and why.
    Malformed(TokenStream, syn::Error),
    /// Something other than a trait or an implementation of one.
    NotATrait(TokenStream),
}

/// Parses an annotated item.
pub(super) fn parse(attribute: TokenStream, item: TokenStream, diagnostics: &mut Diagnostics) -> Parsed {
    match syn::parse2(item.clone()) {
        Ok(Item::Trait(item)) => parse_trait(attribute, item, diagnostics),
        Ok(Item::Impl(item)) if item.trait_.is_some() => parse_implementation(attribute, item, diagnostics),
        Ok(other) => {
            let message = if is_from_automock(&other) {
                "`#[automock]` has copied `#[service]` to its mock: remove it and use the mock that `#[service]` \
                 generates, such as `UsersMock` with the feature `testing`, or move it below `#[service]`"
            } else {
                "`#[service]` belongs on a trait, or on an `impl` of that trait for a type"
            };
            diagnostics.report_at(Span::call_site(), message);
            Parsed::NotATrait(item)
        }
        Err(error) => Parsed::Malformed(item, error),
    }
}

/// Whether mockall has generated this item, and given it the attributes of a trait. Its names begin alike.
fn is_from_automock(item: &Item) -> bool {
    let name = match item {
        Item::Struct(item) => item.ident.to_string(),
        Item::Mod(item) => item.ident.to_string(),
        Item::Impl(item) => item.self_ty.to_token_stream().to_string(),
        _ => return false,
    };
    name.starts_with("Mock") || name.starts_with("__mock_")
}

/// Checks `#[service]` on an `impl`, where it only stands for `async_trait`. Reports options of a trait, an explicit
/// `#[async_trait]`, and borrowed parameters.
fn parse_implementation(attribute: TokenStream, mut item: ItemImpl, diagnostics: &mut Diagnostics) -> Parsed {
    let attributes = ServiceAttributes::parse(attribute.clone(), diagnostics);
    // Only the option `crate` makes sense on an `impl`.
    if attributes.describe_a_trait() {
        diagnostics.report(attribute, "the options of a service belong on its trait: write `#[service]` here");
    }
    if let Some(at) = item.attrs.iter().position(|attribute| is_named(attribute.path(), "async_trait")) {
        diagnostics.report(item.attrs.remove(at), "`#[service]` implies `async_trait`: remove one of them");
    }
    for member in &mut item.items {
        if let ImplItem::Fn(method) = member {
            method::check_implementation(method, diagnostics);
        }
    }
    Parsed::Implementation(Box::new(item), attributes.runtime)
}

/// Builds the model of a trait, and reports its errors. A trait with a `#[cfg]` goes back to the compiler first, and
/// one that no stub could implement is returned without a model.
fn parse_trait(attribute: TokenStream, mut item: ItemTrait, diagnostics: &mut Diagnostics) -> Parsed {
    let cfgs = cfgs(&item.attrs);
    if !cfgs.is_empty() {
        // The conditions move above `#[service]`, so that the compiler evaluates them and then calls the macro again.
        item.attrs.retain(|attribute| !attribute.path().is_ident("cfg"));
        // Errors are dropped here, because the second call reports them.
        let runtime = ServiceAttributes::parse(attribute.clone(), &mut Diagnostics::default()).runtime;
        return Parsed::Conditional(quote! { #(#cfgs)* #[#runtime::service(#attribute)] #item });
    }
    let attributes = ServiceAttributes::parse(attribute, diagnostics);
    check_attributes(&mut item.attrs, diagnostics);
    let has_valid_shape = check_shape(&item, diagnostics);
    let style = if attributes.is_replicated { Style::Replicated } else { Style::Async };
    if style == Style::Async {
        check_supertraits(&mut item, diagnostics);
    }
    let rename_all = attributes.rename_all;
    let mut service = without_methods(&item, attributes, diagnostics);
    note_effects(&item, &mut service);
    let prefix = service.prefix.clone();
    let context = service.context.clone();
    let owner = Owner { name: &item.ident, prefix: &prefix, style, context: context.as_ref() };
    // This also runs for a trait of an invalid shape: it removes the `#[rpc]` attributes, which the compiler would
    // report as unknown.
    let mut upgrade = parse_members(&mut item.items, owner, &mut service, diagnostics);
    if !has_valid_shape {
        return Parsed::TraitOnly(Box::new(item), service.runtime);
    }
    // The stream of events is added later, so its parameter has the same name in every service.
    if let Some(case) = rename_all {
        service.methods.iter_mut().for_each(|method| case.rename_parameters(method, diagnostics));
    }
    task::link_thens(&mut service, diagnostics);
    service.upgrade = upgrade.found;
    check_callable(&item, &service, diagnostics);
    if service.grpc.name.is_none() {
        for (_, name) in service.grpc_method_names() {
            diagnostics.report(name, "this is for gRPC: add `grpc = \"shop.v1\"` to the service");
        }
    }
    service.broken.append(&mut upgrade.broken);
    // Reports names that clash or are reserved, and takes the methods that clash out of `service.methods`.
    validate(&mut service, diagnostics);
    // Events and live queries become further methods, whose indexes follow those of the trait's members.
    followed::add_streams(&mut service, item.items.len(), diagnostics);
    Parsed::Service(Box::new(service))
}

/// The model of a trait with its options, but without its members. Reports an option that only a replicated service
/// can have.
fn without_methods(item: &ItemTrait, attributes: ServiceAttributes, diagnostics: &mut Diagnostics) -> Service {
    let mut service = Service {
        names: Names::new(&item.ident),
        docs: docs(&item.attrs),
        runtime: attributes.runtime,
        attributes: item.attrs.clone(),
        visibility: item.vis.clone(),
        ident: item.ident.clone(),
        supertraits: item.supertraits.clone(),
        prefix: attributes.prefix,
        compat: attributes.compat,
        is_internal: attributes.is_internal,
        is_replicated: attributes.is_replicated,
        reserved: attributes.reserved,
        argument_checks: attributes.argument_checks,
        grpc: attributes.grpc,
        derives: attributes.derives,
        version: 1,
        oldest: 1,
        atomic_since: None,
        state: None,
        events: None,
        keep_keys_seconds: None,
        node_feature: None,
        context: None,
        has_timers: false,
        has_tasks: false,
        methods: Vec::new(),
        broken: Vec::new(),
        tasks: Vec::new(),
        broken_tasks: Vec::new(),
        upgrade: None,
    };
    if service.is_replicated {
        attributes.versions.apply_to(&mut service, diagnostics);
    } else if let Some(option) = attributes.versions.any() {
        let message = format_args!("`{option}` is for replicated services: add `replicated`, or remove it");
        diagnostics.report(option, message);
    }
    service
}

/// Notes whether a trait has timers and tasks, and names its typed context, such as `JobsContext`, if its commands have
/// effects.
fn note_effects(item: &ItemTrait, service: &mut Service) {
    let is_replicated = service.is_replicated;
    let has_any = |option| {
        let has_it = |member: &TraitItem| matches!(member, TraitItem::Fn(method) if has_option(&method.attrs, option));
        is_replicated && item.items.iter().any(has_it)
    };
    service.has_timers = has_any("timer");
    service.has_tasks = has_any("task");
    let has_effects = service.has_timers || service.has_tasks || service.events.is_some();
    service.context = has_effects.then(|| names::context(&item.ident));
}

/// Adds the methods of a trait to `service`, except its upgrade method, which is not an RPC and is returned.
fn parse_members(
    items: &mut [TraitItem],
    owner: Owner<'_>,
    service: &mut Service,
    diagnostics: &mut Diagnostics,
) -> UpgradeSearch {
    let mut upgrade = UpgradeSearch::default();
    for (index, item) in items.iter_mut().enumerate() {
        let TraitItem::Fn(item) = item else { continue };
        let is_upgrade = upgrade.take(item, owner, diagnostics);
        if is_upgrade {
            continue;
        }
        // Parsing removes the options, so this comes first.
        let written = Some(written_form(item));
        if has_option(&item.attrs, "task") {
            if let Some(method) = task::parse(index, item, owner, service, diagnostics) {
                service.methods.push(Method { written, ..method });
            }
            continue;
        }
        match method::parse_member(index, item, owner, diagnostics) {
            Some(method) => service.methods.push(Method { written, ..method }),
            None => service.broken.push(item.clone()),
        }
    }
    upgrade
}

/// Reports a service whose methods are all for timers, tasks or upgrades.
fn check_callable(item: &ItemTrait, service: &Service, diagnostics: &mut Diagnostics) {
    let name = &item.ident;
    let members = item.items.len();
    let has_upgrade = service.upgrade.is_some();
    let run_by_node = service.methods.iter().filter(|method| service.is_run_by_node(method)).count();
    if has_upgrade && members == 1 {
        let message = format_args!("the service `{name}` has only an upgrade method: add a command or a query");
        diagnostics.report(name, message);
    } else if run_by_node > 0 && run_by_node + usize::from(has_upgrade) == members {
        diagnostics.report(name, format_args!("no client can call the service `{name}`: add a command or a query"));
    }
}

/// Reports and removes attributes that do not belong on the trait.
fn check_attributes(attributes: &mut Vec<Attribute>, diagnostics: &mut Diagnostics) {
    const ON_METHOD: &str = "`#[rpc(..)]` belongs on a method: options of the whole trait go into `#[service(..)]`";
    // An `#[rpc]` inside `cfg_attr` is only reported.
    for place in attributes.iter().filter_map(|attribute| conditional(attribute, "rpc")) {
        diagnostics.report_at(place, ON_METHOD);
    }
    attributes.retain(|attribute| {
        let is_async_trait = is_named(attribute.path(), "async_trait");
        if is_rpc(attribute) {
            diagnostics.report(attribute, ON_METHOD);
        } else if is_async_trait {
            let message = "`#[service]` implies `async_trait`: remove it";
            diagnostics.report(attribute, message);
        }
        !is_rpc(attribute) && !is_async_trait
    });
}

/// Reports all that keeps a stub from implementing the trait, or clients from holding it as `dyn`. Returns true if
/// there is nothing.
fn check_shape(item: &ItemTrait, diagnostics: &mut Diagnostics) -> bool {
    let before = diagnostics.count();
    if let Some(unsafety) = &item.unsafety {
        diagnostics.report(unsafety, "a service cannot be an `unsafe trait`");
    }
    if let Some(auto) = &item.modifiers.auto_token {
        diagnostics.report(auto, "a service cannot be an `auto trait`: it needs methods");
    }
    if !item.generics.params.is_empty() {
        let message = "a service cannot be generic: its schemas describe concrete types";
        diagnostics.report(&item.generics.params, message);
    }
    if let Some(clause) = &item.generics.where_clause {
        diagnostics.report(clause, "a service cannot have a `where` clause: write supertraits after the colon");
    }
    for member in &item.items {
        let (tokens, members, remedy): (&dyn ToTokens, _, _) = match member {
            TraitItem::Fn(_) => continue,
            TraitItem::Type(member) => (&member.ident, "associated types", "name a concrete type in the methods"),
            TraitItem::Const(member) => {
                (&member.ident, "associated constants", "declare it beside the trait, or in an extension trait")
            }
            TraitItem::Macro(member) => (&member.mac.path, "macro calls", "let the macro write the whole trait"),
            other => (other, "members other than methods", "move this out of the trait"),
        };
        diagnostics.report(tokens, format_args!("a service cannot have {members}: {remedy}"));
    }
    if item.items.is_empty() {
        diagnostics.report(&item.ident, format_args!("the service `{}` has no methods", item.ident));
    }
    diagnostics.count() == before
}

/// Requires `Send + Sync` unless another supertrait may imply them. Adds them if they are missing, so that the omission
/// is a single error.
fn check_supertraits(item: &mut ItemTrait, diagnostics: &mut Diagnostics) {
    let mut missing = vec!["Send", "Sync"];
    for bound in &item.supertraits {
        // A lifetime implies neither.
        let TypeParamBound::Trait(bound) = bound else { continue };
        match bound.path.segments.last() {
            Some(name) if name.ident == "Send" => missing.retain(|name| *name != "Send"),
            Some(name) if name.ident == "Sync" => missing.retain(|name| *name != "Sync"),
            // Another trait may imply both. If it does not, the compiler reports that.
            _ => return,
        }
    }
    if missing.is_empty() {
        return;
    }
    let message = format_args!("a service must be `Send` and `Sync`: write `trait {}: Send + Sync`", item.ident);
    diagnostics.report(&item.ident, message);
    item.colon_token.get_or_insert_default();
    item.supertraits.push(parse_quote!(::core::marker::Send));
    item.supertraits.push(parse_quote!(::core::marker::Sync));
}

/// Whether only the compiler knows the text of this attribute, as in `#[doc = include_str!("..")]`.
pub(super) fn is_computed_doc(attribute: &Attribute) -> bool {
    attribute.path().is_ident("doc")
        && attribute.meta.require_name_value().is_ok()
        && text_value(attribute, "doc").is_none()
}

/// A constant expression for the doc comment in `attributes`. That is `known`, its text as the macro has read it. If a
/// part is computed, as in `#[doc = include_str!("..")]`, it is a `concat!` of all parts instead.
pub(super) fn docs_expression(attributes: &[Attribute], known: &str) -> TokenStream {
    if !attributes.iter().any(is_computed_doc) {
        return quote! { #known };
    }
    let docs = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    let parts = docs.filter_map(|attribute| match text_value(attribute, "doc") {
        Some(line) => Some(line.strip_prefix(' ').unwrap_or(&line).to_token_stream()),
        None => Some(attribute.meta.require_name_value().ok()?.value.to_token_stream()),
    });
    quote! { ::core::concat!(#(#parts, "\n"),*).trim_ascii() }
}

/// The text of a doc comment, without the space after the slashes.
pub(super) fn docs(attributes: &[Attribute]) -> String {
    let texts: Vec<String> = attributes.iter().filter_map(|attribute| text_value(attribute, "doc")).collect();
    let lines = texts.iter().flat_map(|text| text.split('\n'));
    let lines: Vec<&str> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
    lines.join("\n").trim().to_owned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    #[test]
    fn rename_all_reaches_timers_and_live_queries_but_not_events() {
        let attribute = r#"replicated, events = u8, rename_all = "PascalCase""#;
        let item = "trait Jobs {
            #[rpc(timer)] fn expire(&mut self, job_id: u64);
            #[rpc(live)] fn count(&self, queue_name: &str) -> u64;
        }";
        let service = crate::codegen::parse(attribute.parse().unwrap(), item.parse().unwrap()).unwrap();
        let names: Vec<_> = service.methods.iter().map(|method| method.parameters.list[0].wire_name()).collect();
        assert_eq!(names, ["JobId", "QueueName", "QueueName", "after"]);
    }
}
