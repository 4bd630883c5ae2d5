//! The attributes of a parameter: a doc comment, `#[rpc(..)]` and `#[schemars(..)]`.

use std::collections::BTreeSet;

use syn::{Attribute, Expr, Meta, parse_quote};

use super::{PARAMETER_OPTIONS, is_rpc, settings, unknown};
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::ParameterDefault;

/// The options of a parameter.
#[derive(Default)]
pub(crate) struct ParameterAttributes {
    pub(crate) name: Option<String>,
    pub(crate) default: Option<ParameterDefault>,
    pub(crate) check: Option<Expr>,
    /// The attributes `#[schemars(..)]`, which describe the field of the parameter.
    pub(crate) schema: Vec<Attribute>,
}

impl ParameterAttributes {
    /// Reads the attributes of a parameter. Invalid ones are reported and otherwise ignored.
    pub(crate) fn parse(attributes: &[Attribute], diagnostics: &mut Diagnostics) -> Self {
        let mut options = Self::default();
        let mut seen = BTreeSet::new();
        for attribute in attributes.iter().filter(|attribute| !attribute.path().is_ident("doc")) {
            let list = match &attribute.meta {
                Meta::List(list) if is_rpc(attribute) => list,
                _ if attribute.path().is_ident("schemars") => {
                    options.schema.push(attribute.clone());
                    continue;
                }
                _ if attribute.path().is_ident("serde") => {
                    let message = "a parameter cannot have `#[serde(..)]`: for a name or a default, write \
                                   `#[rpc(name = \"..\", default)]`; for `with`, take a wrapper type, as in \
                                   `struct Wrapper(#[serde(with = \"..\")] #[schemars(with = \"String\")] Inner)`";
                    diagnostics.report(attribute, message);
                    continue;
                }
                _ => {
                    let message = "a parameter can only have a doc comment, `#[rpc(name = \"..\", default)]` and \
                                   `#[schemars(..)]`: for other attributes, use a message type and put them on its \
                                   field";
                    diagnostics.report(attribute, message);
                    continue;
                }
            };
            for setting in settings(list.tokens.clone(), &mut seen, diagnostics) {
                match setting.name.to_string().as_str() {
                    "name" => options.name = setting.text(diagnostics).map(|name| name.value()),
                    "default" => {
                        options.default = match setting.expression() {
                            Some(value) => Some(ParameterDefault::Value(Box::new(value))),
                            None => Some(ParameterDefault::OfType),
                        };
                    }
                    // The number of the field in Protobuf travels in the schema, as the keyword `x-field`.
                    "field" => {
                        if let Some(number) = setting.number(diagnostics) {
                            let number = proc_macro2::Literal::u32_unsuffixed(number);
                            options.schema.push(parse_quote!(#[schemars(extend("x-field" = #number))]));
                        }
                    }
                    "check" => options.check = setting.path(diagnostics),
                    _ => unknown(&setting.name, "rpc", PARAMETER_OPTIONS, diagnostics),
                }
            }
        }
        options
    }
}
