//! Tokens -> model: the method with `#[rpc(upgrade)]`, which runs when the version of a replicated service rises.

use quote::ToTokens;
use syn::{FnArg, Ident, Receiver, ReceiverKind, ReturnType, Safety, Signature, TraitItemFn, Type};

use super::Owner;
use super::Style;
use super::parameters::is_context;
use super::types::last_segment;
use crate::codegen::attributes::{is_rpc, reject_conditional, upgrade_options};
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::Upgrade;

/// Finds the upgrade method among the methods of a trait.
#[derive(Default)]
pub(super) struct UpgradeSearch {
    /// The upgrade method, unless it has an error.
    pub(super) found: Option<Upgrade>,
    /// The methods with the option that have an error.
    pub(super) broken: Vec<TraitItemFn>,
    /// The name of the first method with the option.
    first: Option<Ident>,
}

impl UpgradeSearch {
    /// Returns whether `item` has the option `upgrade`. If so, removes its `#[rpc]` attributes, and stores a copy in
    /// `found` or in `broken`. Reports at most one error of its form. `owner` is the service that has the method.
    pub(super) fn take(&mut self, item: &mut TraitItemFn, owner: Owner<'_>, diagnostics: &mut Diagnostics) -> bool {
        let Some((option, others)) = upgrade_options(&item.attrs, diagnostics) else { return false };
        // `option` is the token `upgrade`, and `others` are the further options in `#[rpc(..)]`.
        // An `#[rpc]` inside `cfg_attr` is an error, because the macro cannot evaluate the condition.
        reject_conditional(&mut item.attrs, diagnostics);
        item.attrs.retain(|attribute| !is_rpc(attribute));
        let attribute = take_parameter_attributes(&mut item.sig);
        let name = &item.sig.ident;
        let before = diagnostics.count();
        if owner.style == Style::Async {
            let message =
                "only a replicated service has versions: remove `upgrade`, or add `replicated` to `#[service]`";
            diagnostics.report(option, message);
        } else if let Some(first) = &self.first {
            let message = format_args!(
                "`{first}` is already the upgrade method: keep one, and tell the versions apart by its parameter"
            );
            diagnostics.report(option, message);
        } else if let Some(other) = others.first() {
            diagnostics.report(other, format_args!("an upgrade method is not an RPC: remove `{other}`"));
        } else if let Some(attribute) = attribute {
            diagnostics
                .report(attribute, "the parameters of an upgrade method are not a message: remove this attribute");
        } else if let Some(wrong) = wrong_part(&item.sig, owner.context) {
            let message = format_args!(
                "an upgrade method must be written `fn {name}(&mut self, to: u32)` or \
                 `fn {name}(&mut self, cx: &ApplyContext, to: u32)`"
            );
            diagnostics.report(wrong, message);
        }
        self.first.get_or_insert_with(|| name.clone());
        if diagnostics.count() == before {
            // Three inputs are `self`, the context and the version.
            self.found = Some(Upgrade { item: item.clone(), has_context: item.sig.inputs.len() == 3 });
        } else {
            self.broken.push(item.clone());
        }
        true
    }
}

/// Removes the options and doc comments of parameters, which the compiler would report again, and returns the first.
fn take_parameter_attributes(signature: &mut Signature) -> Option<syn::Attribute> {
    let is_for_messages = |attribute: &mut syn::Attribute| {
        is_rpc(attribute) || attribute.path().is_ident("doc") || attribute.path().is_ident("schemars")
    };
    let mut taken = Vec::new();
    for input in &mut signature.inputs {
        if let FnArg::Typed(input) = input {
            taken.extend(input.attrs.extract_if(.., is_for_messages));
        }
    }
    taken.into_iter().next()
}

/// The first part of `signature` that differs from `fn name(&mut self, to: u32)`, for an error to point at. A context
/// may come before `to`. `typed` is the name of the service's own context type, if it has one.
fn wrong_part<'a>(signature: &'a Signature, typed: Option<&Ident>) -> Option<&'a dyn ToTokens> {
    let Signature { constness, asyncness, safety, abi, generics, variadic, inputs, output, .. } = signature;
    let takes_mut_self =
        matches!(signature.receiver(), Some(Receiver { kind: ReceiverKind::Reference(_, None, Some(_)), .. }));
    let types = inputs.iter().filter_map(|input| match input {
        FnArg::Typed(input) => Some(&*input.ty),
        FnArg::Receiver(_) => None,
    });
    let parameters_fit = match types.collect::<Vec<_>>()[..] {
        [to] => is_u32(to),
        [cx, to] => {
            let is_shared = matches!(cx, Type::Reference(reference) if reference.mutability.is_none());
            is_context(cx, typed) && is_shared && is_u32(to)
        }
        _ => false,
    };
    let is_const_or_async = constness.is_some() || asyncness.is_some();
    let is_low_level = matches!(safety, Safety::Unsafe(_)) || abi.is_some() || variadic.is_some();
    let is_generic = !generics.params.is_empty() || generics.where_clause.is_some();
    let is_plain = !is_const_or_async && !is_low_level && !is_generic;
    if !is_plain || inputs.is_empty() {
        Some(signature)
    } else if !takes_mut_self || !parameters_fit {
        Some(inputs)
    } else if let ReturnType::Type(_, ty) = output {
        Some(ty)
    } else {
        None
    }
}

fn is_u32(ty: &Type) -> bool {
    last_segment(ty).is_some_and(|segment| segment.ident == "u32")
}
