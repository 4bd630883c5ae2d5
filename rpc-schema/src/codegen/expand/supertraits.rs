//! Supertraits of a service. The stub and the mock implement the service, so they need its supertraits too.
//!
//! The macro sees only the name of a supertrait, and there are two kinds:
//!
//! - A *foreign* one, such as `Debug`, can be a condition of an implementation.
//! - Any other may be *local*, and may then be implemented for every implementation of the service, as in
//!   `impl<T: Users> AsUsers for T`. As a condition it would depend on itself, which the compiler refuses (E0275).

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Lifetime, Path, TraitBound, TypeParamBound};

use crate::codegen::model::Service;
use crate::codegen::names::{is_named, unused};

/// The traits of the standard library that are recognized without their module.
#[rustfmt::skip]
const STANDARD_TRAITS: &[&str] = &[
    "Any", "AsMut", "AsRef", "Borrow", "BorrowMut", "Clone", "Copy", "Debug", "Default", "Deref", "DerefMut", "Display",
    "Eq", "Error", "From", "Hash", "Into", "Ord", "PartialEq", "PartialOrd", "RefUnwindSafe", "Send", "Sized", "Sync",
    "ToString", "Unpin", "UnwindSafe",
];

/// The implementation of the service for the mock. `implementation` makes it from the predicates of its `where` clause.
///
/// It exists only if the mock has the foreign supertraits. Any crate of a build can turn on the feature `testing`, so
/// their lack must be an error where the mock is used, and not in the crate that declares the service.
pub(super) fn for_mock(service: &Service, implementation: impl FnOnce(&[TokenStream]) -> TokenStream) -> TokenStream {
    let mut predicates = Vec::new();
    for bound in bounds(service).filter(|bound| is_foreign(&bound.path)) {
        // Every mock has these two.
        if !is_named(&bound.path, "Send") && !is_named(&bound.path, "Sync") {
            predicates.push(deferred(&quote! { Self }, bound));
        }
    }
    implementation(&predicates)
}

/// The predicate `ty: bound`, checked where the implementation is used. The compiler checks a predicate without any
/// parameter at once, so this one gets a lifetime.
fn deferred(ty: &TokenStream, bound: &TraitBound) -> TokenStream {
    if bound.lifetimes.is_some() {
        return quote! { #ty: #bound };
    }
    let name = unused("a", bound);
    let lifetime = Lifetime::new(&format!("'{name}"), name.span());
    quote! { for<#lifetime> #ty: #bound }
}

/// The supertraits, without lifetimes such as `'static`.
fn bounds(service: &Service) -> impl Iterator<Item = &TraitBound> {
    service.supertraits.iter().filter_map(|supertrait| match supertrait {
        TypeParamBound::Trait(bound) => Some(bound),
        _ => None,
    })
}

/// Whether a trait belongs to another crate, as far as its path tells.
fn is_foreign(path: &Path) -> bool {
    let names: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    match names[..] {
        _ if path.leading_colon.is_some() => true,
        ["std" | "core" | "alloc", _, ..] => true,
        ["crate" | "self" | "super", ..] | [] => false,
        [.., name] => STANDARD_TRAITS.contains(&name),
    }
}

#[cfg(test)]
mod tests {
    use super::is_foreign;

    #[test]
    fn a_trait_is_foreign_only_if_its_path_says_so() {
        for (path, expected) in [
            ("Debug", true),
            ("fmt::Debug", true),
            ("AsRef<str>", true),
            ("std::io::Write", true),
            ("::dyn_clone::DynClone", true),
            ("HasDb", false),
            ("db::HasDb", false),
            ("crate::Error", false),
        ] {
            assert_eq!(is_foreign(&syn::parse_str(path).expect("it is a path")), expected, "{path}");
        }
    }
}
