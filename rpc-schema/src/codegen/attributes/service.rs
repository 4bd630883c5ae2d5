//! The attribute `#[service(..)]` of a trait.

use std::collections::BTreeSet;

use proc_macro2::TokenStream;
use syn::{LitStr, Path, parse_quote};

use super::versions::VersionAttributes;
use super::{SERVICE_OPTIONS, grpc, settings, unknown};
use crate::Compat;
use crate::codegen::case::Case;
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::{ArgumentChecks, Grpc, WireName};
use crate::codegen::names::wire_name_error;

/// The options of a service.
pub(crate) struct ServiceAttributes {
    pub(crate) runtime: Path,
    pub(crate) prefix: String,
    pub(crate) compat: Compat,
    pub(crate) is_internal: bool,
    pub(crate) is_replicated: bool,
    pub(crate) reserved: Vec<WireName>,
    pub(crate) versions: VersionAttributes,
    pub(crate) argument_checks: ArgumentChecks,
    pub(crate) grpc: Grpc,
    pub(crate) derives: Vec<Path>,
    pub(crate) rename_all: Option<Case>,
}

impl ServiceAttributes {
    /// Reads the options inside `#[service(..)]`. Invalid options are reported and otherwise ignored.
    pub(crate) fn parse(tokens: TokenStream, diagnostics: &mut Diagnostics) -> Self {
        let mut attributes = Self {
            runtime: parse_quote!(::traitwire),
            prefix: String::new(),
            compat: Compat::Backward,
            is_internal: false,
            is_replicated: false,
            reserved: Vec::new(),
            versions: VersionAttributes::default(),
            argument_checks: ArgumentChecks::default(),
            grpc: Grpc::default(),
            derives: Vec::new(),
            rename_all: None,
        };
        let mut seen = BTreeSet::new();
        for setting in settings(tokens, &mut seen, diagnostics) {
            match setting.name.to_string().as_str() {
                "name" | "prefix" if !attributes.prefix.is_empty() => {
                    diagnostics.report(&setting.name, "`name` and `prefix` mean the same: remove one of them");
                }
                "name" | "prefix" => {
                    let text = setting.text(diagnostics);
                    attributes.prefix = text.and_then(|text| prefix(&text, diagnostics)).unwrap_or_default();
                }
                "compat" => {
                    let text = setting.text(diagnostics);
                    attributes.compat = text.and_then(|text| compat(&text, diagnostics)).unwrap_or(Compat::Backward);
                }
                "crate" => {
                    if let Some(runtime) = setting.text(diagnostics).and_then(|text| path(&text, diagnostics)) {
                        attributes.runtime = runtime;
                    }
                }
                "internal" => attributes.is_internal = setting.flag(diagnostics).is_some(),
                "replicated" => attributes.is_replicated = setting.flag(diagnostics).is_some(),
                "reserved" => attributes.reserved = wire_names(setting.texts(diagnostics), diagnostics),
                "unknown_fields" => {
                    let text = setting.text(diagnostics);
                    attributes.argument_checks.unknown_fields =
                        text.and_then(|text| unknown_fields(&text, diagnostics));
                }
                "validate" => attributes.argument_checks.validates = setting.flag(diagnostics).is_some(),
                "derive" => attributes.derives = setting.paths(diagnostics),
                "rename_all" => {
                    attributes.rename_all = setting.text(diagnostics).and_then(|text| Case::parse(&text, diagnostics));
                }
                "grpc" => {
                    attributes.grpc.name = setting.text(diagnostics).and_then(|text| grpc::package(text, diagnostics));
                }
                // `seen` has all options by now, also a `grpc` that is written after this one.
                option @ ("numbers" | "go_package" | "java_package" | "csharp_namespace") if !seen.contains("grpc") => {
                    let message = format_args!("`{option}` is for gRPC: add `grpc = \"shop.v1\"`, or remove it");
                    diagnostics.report(&setting.name, message);
                }
                "numbers" => {
                    attributes.grpc.numbers =
                        setting.text(diagnostics).and_then(|text| grpc::numbers(text, diagnostics));
                }
                "go_package" | "java_package" | "csharp_namespace" => {
                    attributes.grpc.file_options.extend(grpc::file_option(&setting, diagnostics));
                }
                "version" | "oldest" | "atomic" | "atomic_since" | "state" | "events" | "keep_keys"
                | "node_feature" => {
                    attributes.versions.set(&setting, diagnostics);
                }
                _ => unknown(&setting.name, "service", SERVICE_OPTIONS, diagnostics),
            }
        }
        attributes
    }

    /// Whether there are options that only a trait can have.
    pub(crate) fn describe_a_trait(&self) -> bool {
        let sets_names = !self.prefix.is_empty() || !self.reserved.is_empty() || self.grpc.name.is_some();
        let sets_replication = self.is_replicated || self.versions.any().is_some();
        let sets_policy =
            self.compat != Compat::Backward || self.is_internal || self.argument_checks != ArgumentChecks::default();
        let shapes_arguments = !self.derives.is_empty() || self.rename_all.is_some();
        sets_names || sets_replication || sets_policy || shapes_arguments
    }
}

/// The value of the option `prefix`. Reports it and returns `None` unless wire names can begin with it.
fn prefix(text: &LitStr, diagnostics: &mut Diagnostics) -> Option<String> {
    let prefix = text.value();
    // With the prefix `rpc`, every name would be a reserved one.
    let error = if prefix == "rpc" { wire_name_error("rpc.") } else { wire_name_error(&prefix) };
    match error {
        Some(error) => {
            diagnostics.report(text, error);
            None
        }
        None => Some(prefix),
    }
}

fn compat(text: &LitStr, diagnostics: &mut Diagnostics) -> Option<Compat> {
    let word = text.value();
    let known = [Compat::Full, Compat::Backward, Compat::None];
    let found = known.into_iter().find(|compat| compat.as_str() == word);
    if found.is_none() {
        diagnostics.report(text, format_args!("`compat` must be \"full\", \"backward\" or \"none\", not \"{word}\""));
    }
    found
}

/// The variant of the runtime's `UnknownFields`, unless it is the default.
fn unknown_fields(text: &LitStr, diagnostics: &mut Diagnostics) -> Option<&'static str> {
    match text.value().as_str() {
        "ignore" => None,
        "typos" => Some("Typos"),
        "deny" => Some("Deny"),
        word => {
            let message = format_args!("`unknown_fields` must be \"ignore\", \"typos\" or \"deny\", not \"{word}\"");
            diagnostics.report(text, message);
            None
        }
    }
}

/// The value of the option `crate`: the path of the runtime crate.
pub(super) fn path(text: &LitStr, diagnostics: &mut Diagnostics) -> Option<Path> {
    let path = text.parse_with(Path::parse_mod_style);
    if path.is_err() {
        let word = text.value();
        diagnostics.report(
            text,
            format_args!("`crate` must be the path of traitwire, such as \"::traitwire\", not \"{word}\""),
        );
    }
    path.ok()
}

/// The wire names in `aliases(..)` or `reserved(..)`. They are taken as they are written: the prefix of the service is
/// not added. Invalid ones are reported and left out.
pub(super) fn wire_names(texts: Vec<LitStr>, diagnostics: &mut Diagnostics) -> Vec<WireName> {
    let mut names = Vec::new();
    for text in texts {
        match wire_name_error(&text.value()) {
            Some(error) => diagnostics.report(&text, error),
            None => names.push(WireName { text: text.value(), span: text.span() }),
        }
    }
    names
}
