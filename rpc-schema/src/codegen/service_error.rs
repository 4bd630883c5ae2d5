//! The derive of `ServiceError`: what callers see of an error that has a type of its own.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::quote;
use syn::{Attribute, Data, DeriveInput, Field, Fields, LitStr, Path, parse_quote};

use super::attributes::ErrorAttributes;
use super::diagnostics::Diagnostics;
use super::names::{variant, words};
use super::parse::{docs, docs_expression};
use crate::{Code, nearest};

/// Expands `#[derive(ServiceError)]` on `item`, with a `compile_error!` for each mistake.
pub fn derive_service_error(item: TokenStream) -> TokenStream {
    let item: DeriveInput = match syn::parse2(item) {
        Ok(item) => item,
        Err(error) => return error.to_compile_error(),
    };
    let mut diagnostics = Diagnostics::default();
    let cases = cases(&item, &mut diagnostics);
    let expansion = if diagnostics.count() == 0 { expand(&item, &cases) } else { TokenStream::new() };
    let errors = diagnostics.into_compile_errors();
    quote! { #expansion #errors }
}

/// One variant, or the whole of a struct.
struct Case<'a> {
    /// `Self::Variant` or `Self`.
    path: TokenStream,
    /// What it says if it does not implement `Display`.
    text: TokenStream,
    shown: Shown<'a>,
}

/// What callers see of a case.
enum Shown<'a> {
    /// This code, and whether the request was certainly not executed. If it is hidden, its text goes to the log.
    Code { code: Code, not_executed: bool, is_hidden: bool },
    /// The `RpcError` in the only field.
    Inner(&'a Field),
}

/// One case for each variant of an enum, or one for a struct. Those without a usable `#[rpc(..)]` are reported and left
/// out.
fn cases<'a>(item: &'a DeriveInput, diagnostics: &mut Diagnostics) -> Vec<Case<'a>> {
    let mut cases = Vec::new();
    match &item.data {
        Data::Enum(data) => {
            for variant in &data.variants {
                let ident = &variant.ident;
                let shown = shown(ident, &variant.attrs, &variant.fields, diagnostics);
                let text = text(ident, &variant.attrs);
                if let Some(shown) = shown {
                    cases.push(Case { path: quote!(Self::#ident), text, shown });
                }
            }
        }
        Data::Struct(data) => {
            if let Some(hidden) = ErrorAttributes::parse(&item.attrs, &mut Diagnostics::default()).hidden {
                let message =
                    "a struct is always sent: make it a variant of an enum, or call `.or_internal()` on the result";
                diagnostics.report(hidden, message);
                return cases;
            }
            let shown = shown(&item.ident, &item.attrs, &data.fields, diagnostics);
            let text = text(&item.ident, &item.attrs);
            if let Some(shown) = shown {
                cases.push(Case { path: quote!(Self), text, shown });
            }
        }
        Data::Union(_) => diagnostics.report(&item.ident, "an error of a service is an enum or a struct"),
    }
    cases
}

/// The doc comment, or the words of the name.
fn text(ident: &Ident, attributes: &[Attribute]) -> TokenStream {
    let docs = docs(attributes);
    docs_expression(attributes, &if docs.is_empty() { words(ident) } else { docs })
}

/// What callers see of a variant or a struct, by its `#[rpc(..)]`. `None`, with an error reported, unless that has
/// either a valid `code` or a valid `transparent`.
fn shown<'a>(
    ident: &Ident,
    attributes: &[Attribute],
    fields: &'a Fields,
    diagnostics: &mut Diagnostics,
) -> Option<Shown<'a>> {
    let before = diagnostics.count();
    let options = ErrorAttributes::parse(attributes, diagnostics);
    if let Some(hidden) = &options.hidden {
        if options.transparent.is_some() {
            diagnostics.report(hidden, "`transparent` shows the error inside: replace it with `code = \"internal\"`");
            return None;
        }
        if !is_skipped(attributes) {
            let message = format_args!(
                "serde would send the data of `{ident}`, and the schema would list it: add `#[serde(skip)]`"
            );
            diagnostics.report(hidden, message);
        }
    }
    match (options.transparent, options.code) {
        (Some(transparent), None) => match fields.iter().collect::<Vec<_>>()[..] {
            [field] => return Some(Shown::Inner(field)),
            _ => diagnostics.report(transparent, "`transparent` needs exactly one field, which is an `RpcError`"),
        },
        (Some(transparent), Some(_)) => {
            diagnostics.report(transparent, "`transparent` takes the code of the error inside: remove `code`");
        }
        (None, Some(code)) => {
            let code = parse_code(&code, diagnostics)?;
            return Some(Shown::Code {
                code,
                not_executed: options.not_executed.is_some(),
                is_hidden: options.hidden.is_some(),
            });
        }
        (None, None) if diagnostics.count() == before => {
            let message = format_args!(
                "callers need a code for `{ident}`: add `#[rpc(code = \"failed_precondition\")]`, or \
                 `#[rpc(transparent)]` if it holds an `RpcError`"
            );
            diagnostics.report(ident, message);
        }
        // An invalid option has been reported, and may be the missing code.
        (None, None) => {}
    }
    None
}

/// Whether `#[serde(skip)]` is among `attributes`, alone or beside other options.
fn is_skipped(attributes: &[Attribute]) -> bool {
    let of_serde = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let lists = of_serde.filter_map(|attribute| attribute.meta.require_list().ok());
    lists.flat_map(|list| list.tokens.clone()).any(|token| matches!(token, TokenTree::Ident(word) if word == "skip"))
}

fn parse_code(text: &LitStr, diagnostics: &mut Diagnostics) -> Option<Code> {
    let name = text.value();
    let found = Code::ALL.iter().copied().find(|code| code.as_str() == name);
    if found.is_none() {
        let names = || Code::ALL.iter().map(|code| code.as_str());
        let hint = match nearest(&name, names()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("the codes are {}", names().collect::<Vec<_>>().join(", ")),
        };
        diagnostics.report(text, format_args!("there is no code `{name}`: {hint}"));
    }
    found
}

/// The implementation of `ServiceError`, and `From<RpcError>` for a transparent case.
fn expand(item: &DeriveInput, cases: &[Case<'_>]) -> TokenStream {
    let runtime = runtime(&item.attrs);
    let ident = &item.ident;
    let (impl_generics, type_generics, where_clause) = item.generics.split_for_impl();
    // Each code is listed once, in the order of its first use.
    let mut codes = Vec::new();
    for case in cases {
        if let Shown::Code { code, .. } = case.shown
            && !codes.contains(&code)
        {
            codes.push(code);
        }
    }
    // `variant` gives the identifier of a code, such as `NotFound`.
    let codes = codes.into_iter().map(variant);
    let arms = cases.iter().map(|case| arm(&runtime, case));
    let from = cases.iter().filter_map(|case| from_inner(&runtime, item, case));
    quote! {
        #[automatically_derived]
        impl #impl_generics #runtime::ServiceError for #ident #type_generics #where_clause {
            const CODES: &'static [#runtime::Code] = &[#(#runtime::Code::#codes),*];

            fn to_rpc_error(&self) -> #runtime::RpcError {
                #[allow(unused_imports)]
                use #runtime::codegen::{HasText as _, NoText as _};
                match self {
                    #(#arms)*
                }
            }
        }

        #(#from)*
    }
}

/// The path of the runtime crate: `::traitwire`, unless `#[rpc(crate = "..")]` on the type says otherwise.
fn runtime(attributes: &[Attribute]) -> Path {
    ErrorAttributes::parse(attributes, &mut Diagnostics::default()).runtime.unwrap_or_else(|| parse_quote!(::traitwire))
}

/// The match arm of `to_rpc_error` for one case.
fn arm(runtime: &Path, case: &Case<'_>) -> TokenStream {
    let Case { path, text, .. } = case;
    match &case.shown {
        Shown::Code { code, not_executed, is_hidden } => {
            let code = variant(code);
            let promise = not_executed.then(|| quote! { .not_executed() });
            if *is_hidden {
                let logged = logged_text(runtime, text);
                let error = quote! { #runtime::codegen::log_and_hide(#runtime::Code::#code, || #logged) };
                return quote! { #path { .. } => #error #promise, };
            }
            // At compile time, this chooses the error's `Display` if it has one, and otherwise `text`.
            let text = quote! { (&#runtime::codegen::Shown(self)).text(#text) };
            quote! { #path { .. } => #runtime::RpcError::new(#runtime::Code::#code, #text) #promise, }
        }
        Shown::Inner(field) => {
            let member = member(field);
            quote! { #path { #member: error } => ::core::clone::Clone::clone(error), }
        }
    }
}

/// The expression for what the log says about a hidden case. At compile time, it chooses the first that the error has:
/// its text with its causes, its `Display`, its `Debug`, or `text`.
fn logged_text(runtime: &Path, text: &TokenStream) -> TokenStream {
    quote! {
        {
            #[allow(unused_imports)]
            use #runtime::codegen::{LogsCauses as _, LogsDebug as _, LogsDisplay as _, LogsDocs as _};
            (&&&&#runtime::codegen::Shown(self)).logged_text(#text)
        }
    }
}

/// The name of the only field, or its position.
fn member(field: &Field) -> TokenStream {
    match &field.ident {
        Some(ident) => quote! { #ident },
        None => quote! { 0 },
    }
}

/// The `From<RpcError>` of a transparent case, which a client needs for failed calls. `None` for any other case, and if
/// the field has `#[from]`, because thiserror then generates the same implementation.
fn from_inner(runtime: &Path, item: &DeriveInput, case: &Case<'_>) -> Option<TokenStream> {
    let Shown::Inner(field) = &case.shown else { return None };
    if field.attrs.iter().any(|attribute| attribute.path().is_ident("from")) {
        return None;
    }
    let ident = &item.ident;
    let (impl_generics, type_generics, where_clause) = item.generics.split_for_impl();
    let path = &case.path;
    let member = member(field);
    Some(quote! {
        #[automatically_derived]
        impl #impl_generics ::core::convert::From<#runtime::RpcError> for #ident #type_generics #where_clause {
            fn from(error: #runtime::RpcError) -> Self {
                #path { #member: error }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The compile errors of the derive on `item`.
    fn diagnostics(item: &str) -> String {
        let expansion = derive_service_error(item.parse().expect("the item is Rust")).to_string();
        expansion.split("compile_error").skip(1).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn each_mistake_says_what_to_write() {
        for (item, expected) in [
            ("enum E { A }", "callers need a code for `A`"),
            ("enum E { #[rpc(code = \"not_fund\")] A }", "did you mean `not_found`?"),
            ("enum E { #[rpc(code = \"teapot\")] A }", "the codes are invalid_argument, "),
            ("enum E { #[rpc(code = 7)] A }", "`code` must be written `code = "),
            ("enum E { #[rpc(transparent)] A }", "exactly one field"),
            ("enum E { #[rpc(transparent)] A(RpcError, u8) }", "exactly one field"),
            ("enum E { #[rpc(transparent, code = \"internal\")] A(RpcError) }", "remove `code`"),
            ("enum E { #[rpc(cod = \"internal\")] A }", "did you mean `code`?"),
            ("enum E { #[rpc(code = \"internal\", hidden)] A(u8) }", "add `#[serde(skip)]`"),
            ("enum E { #[rpc(code = \"internal\", hidden)] #[serde(skip_serializing)] A }", "add `#[serde(skip)]`"),
            ("enum E { #[rpc(hidden)] #[serde(skip)] A }", "callers need a code for `A`"),
            ("enum E { #[rpc(transparent, hidden)] #[serde(skip)] A(RpcError) }", "shows the error inside"),
            ("#[rpc(code = \"internal\", hidden)] struct E;", "a struct is always sent"),
            ("union E { a: u8 }", "an enum or a struct"),
        ] {
            let found = diagnostics(item);
            assert!(found.replace("\\\"", "\"").contains(expected), "{item}: {found}");
            assert_eq!(found.lines().count(), 1, "{item}: {found}");
        }
        assert_eq!(diagnostics("struct E;").lines().count(), 1);
        assert_eq!(diagnostics("#[rpc(code = \"aborted\")] struct E { why: String }"), "");
    }
}
