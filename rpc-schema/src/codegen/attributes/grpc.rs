//! The options for gRPC of a service and of a method.

use syn::LitStr;

use super::Setting;
use crate::codegen::diagnostics::Diagnostics;

fn is_identifier(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// Checks the option `grpc` of a trait: a package, which the name of the service may follow. Returns `text` if it is
/// valid, and reports it otherwise.
pub(super) fn package(text: LitStr, diagnostics: &mut Diagnostics) -> Option<LitStr> {
    let name = text.value();
    let is_valid = name.split('.').all(is_identifier) && name.starts_with(|first: char| first.is_ascii_lowercase());
    if !is_valid {
        let message = "`grpc` must be a package such as \"shop.v1\", or a service in it such as \"shop.v1.Shop\"";
        diagnostics.report(&text, message);
    }
    is_valid.then_some(text)
}

/// Checks the option `grpc` of a method, its name in gRPC. Returns `text` if it is valid, and reports it otherwise.
pub(super) fn method(text: LitStr, diagnostics: &mut Diagnostics) -> Option<LitStr> {
    let is_valid = is_identifier(&text.value());
    if !is_valid {
        diagnostics.report(&text, "`grpc` on a method must be its name in a `.proto` file, such as \"GetURL\"");
    }
    is_valid.then_some(text)
}

/// The path of the file with the field numbers, relative to the directory of the source. Reports a missing file.
pub(super) fn numbers(text: LitStr, diagnostics: &mut Diagnostics) -> Option<LitStr> {
    // Only the compiler knows the source file of a token, so a build script cannot check the path.
    if let Some(source) = text.span().local_file()
        && let Some(directory) = source.parent()
    {
        let path = directory.join(text.value());
        if !path.is_file() {
            let missing = path.display();
            let message = format_args!("there is no file {missing}: create it empty, and run `schema bless`");
            diagnostics.report(&text, message);
            return None;
        }
    }
    Some(text)
}

/// The name and the value of an option of the `.proto` file.
pub(super) fn file_option(setting: &Setting, diagnostics: &mut Diagnostics) -> Option<(String, String)> {
    let name = setting.name.to_string();
    let value = setting.text(diagnostics)?.value();
    let is_valid = if name == "go_package" { is_go_package(&value) } else { value.split('.').all(is_foreign_name) };
    if is_valid { Some((name, value)) } else { setting.wrong(diagnostics) }
}

/// An import path, which `;` and the name of the package may follow. Go's generator wants a dot or a slash in the path.
fn is_go_package(text: &str) -> bool {
    let (path, name) = match text.split_once(';') {
        Some((path, name)) => (path, Some(name)),
        None => (text, None),
    };
    path.contains(['.', '/'])
        && path.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._~+/".contains(letter))
        && name.is_none_or(is_foreign_name)
}

/// An identifier of Go, Java or C#.
fn is_foreign_name(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_numeric())
        && text.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
}
