//! The attribute `#[rpc(..)]` of an error type and of its variants.

use std::collections::BTreeSet;

use syn::{Attribute, Ident, LitStr, Meta, Path};

use super::service::path;
use super::{ERROR_OPTIONS, is_rpc, settings, unknown};
use crate::codegen::diagnostics::Diagnostics;

/// The options of a variant, or of a struct.
#[derive(Default)]
pub(crate) struct ErrorAttributes {
    pub(crate) code: Option<LitStr>,
    pub(crate) not_executed: Option<Ident>,
    pub(crate) hidden: Option<Ident>,
    pub(crate) transparent: Option<Ident>,
    pub(crate) runtime: Option<Path>,
}

impl ErrorAttributes {
    /// Reads the `#[rpc(..)]`s among `attributes`. Invalid options are reported and otherwise ignored.
    pub(crate) fn parse(attributes: &[Attribute], diagnostics: &mut Diagnostics) -> Self {
        let mut options = Self::default();
        let mut seen = BTreeSet::new();
        for attribute in attributes.iter().filter(|attribute| is_rpc(attribute)) {
            let Meta::List(list) = &attribute.meta else {
                diagnostics.report(attribute, "the attribute must be written `#[rpc(code = \"not_found\")]`");
                continue;
            };
            for setting in settings(list.tokens.clone(), &mut seen, diagnostics) {
                match setting.name.to_string().as_str() {
                    "code" => options.code = setting.text(diagnostics),
                    "not_executed" => options.not_executed = setting.flag(diagnostics),
                    "hidden" => options.hidden = setting.flag(diagnostics),
                    "transparent" => options.transparent = setting.flag(diagnostics),
                    "crate" => options.runtime = setting.text(diagnostics).and_then(|text| path(&text, diagnostics)),
                    _ => unknown(&setting.name, "rpc", ERROR_OPTIONS, diagnostics),
                }
            }
        }
        options
    }
}
