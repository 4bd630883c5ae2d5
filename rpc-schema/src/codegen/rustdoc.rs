//! What rustdoc shows of a method beyond its doc comment: its wire name, its options, and its signature as it is
//! written. The trait that the compiler sees has no options, and boxed futures in place of `async`.

use quote::quote;
use syn::{FnArg, TraitItemFn, parse_quote};

use super::attributes::is_rpc;
use super::model::Service;
use super::print::pretty;

/// A method without its body, and with no attributes but `#[rpc]`.
pub(super) fn written_form(item: &TraitItemFn) -> TraitItemFn {
    let mut written = TraitItemFn { default: None, semi_token: Some(Default::default()), ..item.clone() };
    written.attrs.retain(is_rpc);
    for input in &mut written.sig.inputs {
        if let FnArg::Typed(input) = input {
            input.attrs.retain(is_rpc);
        }
    }
    written
}

/// Appends to the docs of each written method. Descriptions for callers take only plain `#[doc]`s, so they lack this.
pub(super) fn annotate(service: &mut Service) {
    for method in &mut service.methods {
        let Some(written) = &method.written else { continue };
        let docs = format!("\nWire name: `{}`.\n\n```\n{}\n```", method.wire_name.text, source_text(written));
        // The signature alone is not a program, so it must not become a doctest.
        method.item.attrs.push(parse_quote!(#[cfg_attr(all(doc, not(doctest)), doc = #docs)]));
    }
}

/// The method with the usual layout. Only whole items can be formatted, so it goes into a trait that is cut off again.
fn source_text(method: &TraitItemFn) -> String {
    let text = pretty(&quote! { trait T { #method } });
    let lines: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    lines.join("\n")
}
