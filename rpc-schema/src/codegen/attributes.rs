//! The options inside `#[service(..)]` and `#[rpc(..)]`: `option`, `option = value` and `option(value, ..)`. Errors say
//! which value is expected.

mod duration;
mod error;
mod grpc;
mod method;
mod parameter;
mod service;
mod task;
mod versions;

use std::collections::BTreeSet;

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ExprLit, Ident, Lit, LitStr, Path, Token, Type, parse_quote, token};

use super::diagnostics::Diagnostics;
use crate::nearest;

pub(super) use error::ErrorAttributes;
pub(super) use method::{MethodAttributes, conditional, has_option, is_rpc, reject_conditional, upgrade_options};
pub(super) use parameter::ParameterAttributes;
pub(super) use service::ServiceAttributes;
pub(super) use task::TASK_OPTIONS;

/// The options of `#[service(..)]`.
const SERVICE_OPTIONS: &[&str] = &[
    "name",
    "prefix",
    "compat",
    "internal",
    "replicated",
    "version",
    "oldest",
    "atomic",
    "atomic_since",
    "state",
    "events",
    "keep_keys",
    "node_feature",
    "crate",
    "reserved",
    "unknown_fields",
    "validate",
    "derive",
    "rename_all",
    "grpc",
    "numbers",
    "go_package",
    "java_package",
    "csharp_namespace",
];
/// The options of `#[rpc(..)]`.
const METHOD_OPTIONS: &[&str] = &[
    "name",
    "aliases",
    "read_only",
    "idempotent",
    "timeout",
    "retry",
    "hedge",
    "detach",
    "urgent",
    "deprecated",
    "resume",
    "heartbeat",
    "upgrade",
    "frees_space",
    "timer",
    "live",
    "grpc",
    "tool",
    "err_is_reply",
    "task",
    "then",
    "attempts",
    "backoff",
    "concurrency",
];

/// The options of `#[rpc(..)]` on an error type and its variants.
const ERROR_OPTIONS: &[&str] = &["code", "not_executed", "hidden", "transparent", "crate"];
/// The options of `#[rpc(..)]` on a parameter.
const PARAMETER_OPTIONS: &[&str] = &["name", "default", "check", "field"];

/// How an option is written.
fn usage(option: &str) -> &'static str {
    match option {
        "name" => "`name = \"get\"`",
        "prefix" => "`prefix = \"kv\"`",
        "compat" => "`compat = \"full\"`",
        "crate" => "`crate = \"::traitwire\"`",
        "reserved" => "`reserved(\"old_name\")`",
        "unknown_fields" => "`unknown_fields = \"typos\"`",
        "derive" => "`derive(PartialEq, Eq)`",
        "rename_all" => "`rename_all = \"camelCase\"`",
        "version" => "`version = 2`",
        "oldest" => "`oldest = 2`",
        "atomic" => "`atomic`, or `atomic_since = 2` from a later version on",
        "atomic_since" => "`atomic_since = 2`",
        "state" => "`state = Counters`, with the type of the state",
        "events" => "`events = JobEvent`, with the type of the events",
        "keep_keys" => "`keep_keys = \"1h\"`",
        "aliases" => "`aliases(\"old_name\")`",
        "timeout" => "`timeout = \"2s\"`",
        "retry" => "`retry = 3`",
        "hedge" => "`hedge = \"20ms\"`",
        "detach" => "`detach` or `detach = false`",
        "deprecated" => "`deprecated = \"use that\"`",
        "resume" => "`resume(after = revision)`: a parameter, and the field of an item that it takes",
        "heartbeat" => "`heartbeat = \"15s\"`",
        "code" => "`code = \"not_found\"`",
        "default" => "`default` or `default = 10`",
        "check" => "`check = check_name`",
        "grpc" => "`grpc = \"shop.v1\"` on a trait, and `grpc = \"GetURL\"` on a method",
        "numbers" => "`numbers = \"numbers.json\"`",
        "go_package" => "`go_package = \"example.com/shop/v1\"` or `go_package = \"example.com/shop/v1;shopv1\"`",
        "java_package" => "`java_package = \"com.example.shop.v1\"`",
        "csharp_namespace" => "`csharp_namespace = \"Example.Shop.V1\"`",
        "tool" => "`tool` or `tool = \"opt-in\"`",
        "then" => "`then = charged`, with the name of a method of the trait",
        "attempts" => "`attempts = 8`",
        "backoff" => "`backoff = \"1s\"`",
        "concurrency" => "`concurrency = 16`",
        "field" => "`field = 7`",
        _ => "without a value",
    }
}

/// One option of an attribute, with its values.
struct Setting {
    name: Ident,
    form: Form,
    values: Vec<Expr>,
}

#[derive(PartialEq)]
enum Form {
    /// `option`
    Flag,
    /// `option = value`
    Value,
    /// `option(value, ..)` or `option = [value, ..]`
    List,
}

impl Setting {
    /// Parses one option: `option`, `option = value`, `option = [value, ..]` or `option(value, ..)`.
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        if input.peek(Lit) {
            return Err(input.error("an option begins with its name, as in `name = \"get\"`"));
        }
        // `parse_any` also accepts keywords, such as `crate`.
        let name = input.call(Ident::parse_any)?;
        let (form, values): (Form, Vec<Expr>) = if input.peek(token::Paren) {
            let content;
            syn::parenthesized!(content in input);
            let values = Punctuated::<Expr, Token![,]>::parse_terminated(&content)?;
            (Form::List, values.into_iter().collect())
        } else if input.peek(Token![=]) {
            input.parse::<Token![=]>()?;
            // These two options take a type.
            let value = if name == "state" || name == "events" { type_or_expression(input)? } else { input.parse()? };
            match ungrouped(value) {
                Expr::Array(array) => (Form::List, array.elems.into_iter().collect()),
                value => (Form::Value, vec![value]),
            }
        } else {
            (Form::Flag, Vec::new())
        };
        let values = values.into_iter().map(ungrouped).collect();
        Ok(Self { name, form, values })
    }

    /// A string, as in `name = "get"`.
    fn text(&self, diagnostics: &mut Diagnostics) -> Option<LitStr> {
        match self.literal() {
            Some(Lit::Str(text)) => Some(text.clone()),
            _ => self.wrong(diagnostics),
        }
    }

    /// Strings, as in `aliases("a", "b")`. Reports a missing or empty list, and reports and leaves out other values.
    fn texts(&self, diagnostics: &mut Diagnostics) -> Vec<LitStr> {
        if self.form != Form::List || self.values.is_empty() {
            self.wrong_at(&self.name, diagnostics);
            return Vec::new();
        }
        let mut texts = Vec::new();
        for value in &self.values {
            match value {
                Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => texts.push(text.clone()),
                other => self.wrong_at(other, diagnostics),
            }
        }
        texts
    }

    /// A whole number, as in `retry = 3`.
    fn number(&self, diagnostics: &mut Diagnostics) -> Option<u32> {
        match self.literal() {
            Some(Lit::Int(number)) if number.suffix().is_empty() => diagnostics.ok_or_push(number.base10_parse()),
            _ => self.wrong(diagnostics),
        }
    }

    /// A duration in milliseconds, as in `timeout = "2s"`.
    fn duration(&self, diagnostics: &mut Diagnostics) -> Option<u64> {
        self.parsed_text(duration::milliseconds, diagnostics)
    }

    /// A string that `parse` turns into a number. An error of `parse` is reported after the name of the option.
    fn parsed_text(&self, parse: fn(&str) -> Result<u64, String>, diagnostics: &mut Diagnostics) -> Option<u64> {
        let text = self.text(diagnostics)?;
        match parse(&text.value()) {
            Ok(number) => Some(number),
            Err(error) => {
                diagnostics.report(&text, format_args!("`{}` {error}", self.name));
                None
            }
        }
    }

    /// An option without a value, as in `read_only`. Returns its name, even if a value has to be reported.
    fn flag(self, diagnostics: &mut Diagnostics) -> Option<Ident> {
        if self.form != Form::Flag {
            self.wrong_at(&self.name, diagnostics);
        }
        Some(self.name)
    }

    /// Whether the option has the value `word`: returns `false` for a bare `tool`, and `true` for `tool = "opt-in"`.
    /// Any other value is reported, and gives `None`.
    fn flag_or(&self, word: &str, diagnostics: &mut Diagnostics) -> Option<bool> {
        match self.literal() {
            None if self.form == Form::Flag => Some(false),
            Some(Lit::Str(text)) if text.value() == word => Some(true),
            _ => self.wrong(diagnostics),
        }
    }

    /// An option without a value, or set to `true` or `false`, as in `detach = false`.
    fn switch(&self, diagnostics: &mut Diagnostics) -> Option<bool> {
        match self.literal() {
            None if self.form == Form::Flag => Some(true),
            Some(Lit::Bool(switch)) => Some(switch.value),
            _ => self.wrong(diagnostics),
        }
    }

    /// The value as an expression, as in `default = 10`, or `None` if the option has no value. A list becomes an array.
    fn expression(self) -> Option<Expr> {
        let Self { form, mut values, .. } = self;
        match form {
            Form::Flag => None,
            Form::Value => values.pop(),
            Form::List => Some(parse_quote!([#(#values),*])),
        }
    }

    /// The name of a function, as in `check = check_name`.
    fn path(&self, diagnostics: &mut Diagnostics) -> Option<Expr> {
        match (&self.form, &self.values[..]) {
            (Form::Value, [path @ Expr::Path(_)]) => Some(path.clone()),
            _ => self.wrong(diagnostics),
        }
    }

    /// The names of traits, as in `derive(PartialEq)`. Reports a missing or empty list, and other values.
    fn paths(&self, diagnostics: &mut Diagnostics) -> Vec<Path> {
        let path_of = |value: &Expr| if let Expr::Path(path) = value { Some(path.path.clone()) } else { None };
        match self.values.iter().map(path_of).collect::<Option<Vec<_>>>() {
            Some(paths) if self.form == Form::List && !paths.is_empty() => paths,
            Some(_) | None => self.wrong(diagnostics).unwrap_or_default(),
        }
    }

    /// A type, as in `state = Vec<u64>`.
    fn ty(&self, diagnostics: &mut Diagnostics) -> Option<Type> {
        match (&self.form, &self.values[..]) {
            (Form::Value, [Expr::Verbatim(tokens)]) => syn::parse2(tokens.clone()).ok(),
            _ => self.wrong(diagnostics),
        }
    }

    /// A pair of names, as in `resume(after = revision)`.
    fn pair(&self, diagnostics: &mut Diagnostics) -> Option<(Ident, Ident)> {
        if let (Form::List, [Expr::Assign(pair)]) = (&self.form, &self.values[..])
            && let Expr::Path(left) = &*pair.left
            && let Expr::Path(right) = &*pair.right
            && let Some(left) = left.path.get_ident()
            && let Some(right) = right.path.get_ident()
        {
            return Some((left.clone(), right.clone()));
        }
        self.wrong(diagnostics)
    }

    /// The value, if it is a single literal.
    fn literal(&self) -> Option<&Lit> {
        match (&self.form, &self.values[..]) {
            (Form::Value, [Expr::Lit(ExprLit { lit, .. })]) => Some(lit),
            _ => None,
        }
    }

    /// Reports an invalid value. Always returns `None`, so that a caller can return the result.
    fn wrong<T>(&self, diagnostics: &mut Diagnostics) -> Option<T> {
        match (&self.form, &self.values[..]) {
            (Form::Value, [value]) => self.wrong_at(value, diagnostics),
            _ => self.wrong_at(&self.name, diagnostics),
        }
        None
    }

    /// Reports an error on `tokens` that shows how this option is written.
    fn wrong_at(&self, tokens: impl ToTokens, diagnostics: &mut Diagnostics) {
        let usage = usage(&self.name.to_string());
        diagnostics.report(tokens, format_args!("`{}` must be written {usage}", self.name));
    }
}

/// Removes the invisible brackets around a value that a `macro_rules!` has filled in, as in `version = $version`.
fn ungrouped(value: Expr) -> Expr {
    match value {
        Expr::Group(group) => ungrouped(*group.expr),
        value => value,
    }
}

/// A type as verbatim tokens, because `Vec<u64>` is not an expression. Any other value is parsed as an expression, so
/// that the error is about this option alone.
fn type_or_expression(input: ParseStream<'_>) -> syn::Result<Expr> {
    if input.fork().parse::<Type>().is_err() {
        return input.parse();
    }
    Ok(Expr::Verbatim(input.parse::<Type>()?.into_token_stream()))
}

/// Parses the comma-separated options in `tokens`. `seen` has the names of the options that earlier attributes of the
/// same item have set, and gains the new ones. An option that is set twice is reported and left out.
fn settings(tokens: TokenStream, seen: &mut BTreeSet<String>, diagnostics: &mut Diagnostics) -> Vec<Setting> {
    let parser = |input: ParseStream<'_>| input.parse_terminated(Setting::parse, Token![,]);
    let parsed = diagnostics.ok_or_push(parser.parse2(tokens)).unwrap_or_default();
    let mut settings = Vec::new();
    for setting in parsed {
        let is_first = seen.insert(setting.name.to_string());
        if is_first {
            settings.push(setting);
        } else {
            diagnostics.report(&setting.name, format_args!("`{}` is set twice", setting.name));
        }
    }
    settings
}

/// Reports an unknown option of `attribute`, with the nearest known one.
fn unknown(option: &Ident, attribute: &str, known: &[&str], diagnostics: &mut Diagnostics) {
    let name = option.to_string();
    let hint = if let Some(near) = nearest(&name, known.iter().copied()) {
        format!("did you mean `{near}`?")
    } else if METHOD_OPTIONS.contains(&name.as_str()) {
        format!("it belongs on a method: `#[rpc({name})]`")
    } else if SERVICE_OPTIONS.contains(&name.as_str()) {
        "it belongs on the trait, in `#[service(..)]`".to_owned()
    } else {
        let all: Vec<_> = known.iter().map(|option| format!("`{option}`")).collect();
        format!("known options are {}", all.join(", "))
    };
    diagnostics.report(option, format_args!("`#[{attribute}]` has no option `{name}`: {hint}"));
}

/// The text of `attribute`, if it is `#[name = "text"]`.
pub(super) fn text_value(attribute: &Attribute, name: &str) -> Option<String> {
    let meta = attribute.meta.require_name_value().ok().filter(|meta| meta.path.is_ident(name))?;
    let Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) = &meta.value else { return None };
    Some(text.value())
}
