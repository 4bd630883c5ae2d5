//! Checks for errors that involve several methods: names that clash within the trait. A method that clashes is treated
//! as broken, so that the generated code causes no second error.

use std::collections::BTreeSet;

use super::cfg::are_exclusive;
use super::diagnostics::Diagnostics;
use super::model::{Method, Service};

/// The methods that every stub has besides those of the trait.
const STUB_METHODS: [&str; 2] = ["client", "with"];

/// The stub of a replicated service has no trait, so its methods also clash with its constructors.
const REPLICATED_STUB_METHODS: [&str; 2] = ["cluster", "new"];

/// What becomes of a method after its names are checked.
enum Outcome {
    Valid,
    /// It stays in the trait, but gets no generated code.
    Broken,
    /// It is dropped, because the compiler would report a second method of the same name again.
    Duplicate,
}

/// Checks the methods of `service` against each other and against the reserved names. A method that clashes with
/// another, with itself or with a method of the stub moves to `service.broken`, and one with a duplicate Rust name is
/// dropped.
pub(super) fn validate(service: &mut Service, diagnostics: &mut Diagnostics) {
    for name in service.methods.iter().flat_map(Method::wire_names) {
        if service.reserved.iter().any(|reserved| reserved.text == name.text) {
            let message = format_args!("the wire name `{}` is reserved: old clients may still use it", name.text);
            diagnostics.report_at(name.span, message);
        }
    }
    let methods = std::mem::take(&mut service.methods);
    let constructors = if service.is_replicated { &REPLICATED_STUB_METHODS[..] } else { &[] };
    let mut outcomes = Vec::with_capacity(methods.len());
    for (i, method) in methods.iter().enumerate() {
        let before = diagnostics.count();
        if let Some(taken) = STUB_METHODS.iter().chain(constructors).find(|taken| method.ident() == **taken) {
            let message = format_args!(
                "`{}` already has a method `{taken}`: rename this one, and keep its wire name with \
                 `#[rpc(name = \"{taken}\")]`",
                service.names.stub
            );
            diagnostics.report(method.ident(), message);
        }
        let is_duplicate = check_against(&methods[..i], method, diagnostics);
        check_own_names(method, diagnostics);
        outcomes.push(if is_duplicate {
            Outcome::Duplicate
        } else if diagnostics.count() > before {
            Outcome::Broken
        } else {
            Outcome::Valid
        });
    }
    for (method, outcome) in methods.into_iter().zip(outcomes) {
        match outcome {
            Outcome::Valid => service.methods.push(method),
            Outcome::Broken => service.broken.push(method.item),
            Outcome::Duplicate => {}
        }
    }
}

/// Reports clashes of a method with the `earlier` ones, in names, wire names and generated items. Returns whether one
/// of them has the same Rust name.
fn check_against(earlier: &[Method], method: &Method, diagnostics: &mut Diagnostics) -> bool {
    let ident = method.ident();
    // Methods under `#[cfg(x)]` and `#[cfg(not(x))]` are never compiled together, so they cannot clash.
    for other in earlier.iter().filter(|other| !are_exclusive(&other.cfgs, &method.cfgs)) {
        let other_ident = other.ident();
        if other_ident == ident {
            diagnostics.report(ident, format_args!("the trait has two methods `{ident}`"));
            return true;
        }
        for name in method.wire_names() {
            if other.wire_names().any(|taken| taken.text == name.text) {
                let message = format_args!("the method `{other_ident}` has the wire name `{}` too", name.text);
                diagnostics.report_at(name.span, message);
            }
        }
        // Different names can generate the same item: `get` and `Get` both have the constant `GET`.
        // `arguments` is the name of the struct that is generated for the parameters, if there is one.
        let same = if method.constant == other.constant {
            Some(&method.constant)
        } else if method.parameters.arguments == other.parameters.arguments {
            method.parameters.arguments.as_ref()
        } else {
            None
        };
        if let Some(same) = same {
            let message = format_args!("`{other_ident}` and `{ident}` would both generate `{same}`: rename one");
            diagnostics.report(ident, message);
        }
    }
    false
}

/// A method cannot have the same name twice.
fn check_own_names(method: &Method, diagnostics: &mut Diagnostics) {
    let mut seen = BTreeSet::new();
    for name in method.wire_names() {
        let is_first = seen.insert(&name.text);
        if !is_first {
            let message = format_args!("`{}` already has the wire name `{}`", method.ident(), name.text);
            diagnostics.report_at(name.span, message);
        }
    }
}
