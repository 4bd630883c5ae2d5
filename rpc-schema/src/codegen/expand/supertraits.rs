//! Supertraits of a service. The stub and the mock implement the service, so they need its supertraits too.
//!
//! The macro sees only the name of a supertrait, and there are two kinds:
//!
//! - A *foreign* one, such as `Debug`, can be a condition of an implementation.
//! - Any other may be *local*, and may then be implemented for every implementation of the service, as in
//!   `impl<T: Users> AsUsers for T`. As a condition it would depend on itself, which the compiler refuses (E0275).

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{Ident, Lifetime, Path, TraitBound, TypeParamBound};

use crate::codegen::model::{Names, Service};
use crate::codegen::names::{is_named, mentions, unused};

/// The traits of the standard library that are recognized without their module.
#[rustfmt::skip]
const STANDARD_TRAITS: &[&str] = &[
    "Any", "AsMut", "AsRef", "Borrow", "BorrowMut", "Clone", "Copy", "Debug", "Default", "Deref", "DerefMut", "Display",
    "Eq", "Error", "From", "Hash", "Ord", "PartialEq", "PartialOrd", "RefUnwindSafe", "Send", "Sized", "Sync",
    "ToString", "Unpin", "UnwindSafe",
];

/// The declaration of the trait. `declare` makes it from its supertraits.
///
/// If some may be local, a hidden trait that implies them all is added. Every type with the supertraits has it, so it
/// changes nothing but the error for a type without them: the compiler omits an error that another one implies.
pub(super) fn for_trait(service: &Service, declare: impl Fn(&TokenStream) -> TokenStream) -> TokenStream {
    let Service { runtime, visibility, supertraits, .. } = service;
    let as_written = declare(&quote! { #supertraits });
    let Some(local) = local_names(service) else { return as_written };
    let Names { service: name, stub, mock, .. } = &service.names;
    let message = format!("`{{Self}}` lacks a supertrait of the service `{name}`: {local}");
    let notes = [
        format!("the stub `{stub}` implements `{name}` too, and so does the mock `{mock}`"),
        "one service cannot extend another: remove the supertrait, and mount both services on the server".to_owned(),
        format!("what only the server has belongs on its implementation: `impl<T: ..> {name} for Backend<T>`"),
        format!("to keep the supertrait, implement it for `{stub}` and `{mock}`"),
    ];
    let marker = marker(service);
    let written = supertraits.iter();
    let with_marker = declare(&quote! { #(#written +)* #marker });
    let ty = unused("T", supertraits);
    let other = unused("U", supertraits);
    let quiet = super::quiet();
    // The last implementation never applies. With only one to choose from, the compiler would blame its condition, and
    // not the marker. The type parameter keeps the two from overlapping.
    quote! {
        #[doc(hidden)]
        #quiet
        #[diagnostic::on_unimplemented(message = #message, label = "a supertrait is missing", #(note = #notes),*)]
        #visibility trait #marker<#other = #stub>: #supertraits {}

        #quiet
        #[diagnostic::do_not_recommend]
        impl<#ty: ?::core::marker::Sized> #marker for #ty where Self: #supertraits {}

        #quiet
        #[diagnostic::do_not_recommend]
        impl<#ty: ?::core::marker::Sized, #other: #runtime::codegen::Never> #marker<#other> for #ty
        where
            Self: #supertraits
        {
        }

        #[cfg(doc)]
        #as_written

        #[cfg(not(doc))]
        #with_marker
    }
}

/// The implementation of the service for the mock. `implementation` makes it from the predicates of its `where` clause.
///
/// It exists only if the mock has the foreign supertraits. Any crate of a build can turn on the feature `testing`, so
/// their lack must be an error where the mock is used, and not in the crate that declares the service.
pub(super) fn for_mock(service: &Service, implementation: impl FnOnce(&[TokenStream]) -> TokenStream) -> TokenStream {
    let mut predicates = Vec::new();
    for bound in bounds(service).filter(|bound| is_foreign(&bound.path)) {
        // Every mock has these two.
        if !is_named(&bound.path, "Send") && !is_named(&bound.path, "Sync") {
            predicates.push(deferred(bound));
        }
    }
    if local_names(service).is_none() {
        return implementation(&predicates);
    }
    let runtime = &service.runtime;
    let Names { stub, mock, .. } = &service.names;
    let marker = marker(service);
    // If the stub lacks a supertrait, that is the one error, and this predicate lets the compiler assume that the mock
    // has them all. Otherwise it is about the stub, and always holds.
    let stub_has_all = quote! { <__Probe<#stub>>::__HAS_SUPERTRAITS };
    predicates.push(quote! { for<'a> #runtime::codegen::Either<{ #stub_has_all }, #stub, #mock>: #marker });
    let implementation = implementation(&predicates);
    let quiet = super::quiet();
    quote! {
        #quiet
        const _: () = {
            // The inherent constant takes precedence over that of the trait, where it exists.
            struct __Probe<T>(T);
            impl<T: #marker> __Probe<T> {
                const __HAS_SUPERTRAITS: bool = true;
            }
            trait __Fallback {
                const __HAS_SUPERTRAITS: bool = false;
            }
            impl<T> __Fallback for __Probe<T> {}

            #implementation
        };
    }
}

/// The name of the hidden trait that implies all supertraits: `__KvSupertraits`.
fn marker(service: &Service) -> Ident {
    format_ident!("__{}Supertraits", service.names.service)
}

/// The names of the supertraits that may be local, for a message. `None` if the service gets no marker.
fn local_names(service: &Service) -> Option<String> {
    // `Handler<Self>` may require that `Self` implements the service, which the marker cannot promise.
    if mentions(service.supertraits.to_token_stream(), "Self") {
        return None;
    }
    let local = bounds(service).filter(|bound| !is_foreign(&bound.path));
    let last_segments = local.filter_map(|bound| bound.path.segments.last());
    let names: Vec<String> = last_segments.map(|segment| format!("`{}`", segment.ident)).collect();
    if names.is_empty() { None } else { Some(names.join(", ")) }
}

/// The predicate `Self: bound`, checked where the implementation is used. The compiler checks a predicate without any
/// parameter at once, so this one gets a lifetime.
fn deferred(bound: &TraitBound) -> TokenStream {
    if bound.lifetimes.is_some() {
        return quote! { Self: #bound };
    }
    let name = unused("a", bound);
    let lifetime = Lifetime::new(&format!("'{name}"), name.span());
    quote! { for<#lifetime> Self: #bound }
}

/// The supertraits, without lifetimes such as `'static`.
fn bounds(service: &Service) -> impl Iterator<Item = &TraitBound> {
    service.supertraits.iter().filter_map(|supertrait| match supertrait {
        TypeParamBound::Trait(bound) => Some(bound),
        _ => None,
    })
}

/// Whether a trait belongs to another crate, as far as its path tells. One with unknown type arguments does not count:
/// `Into<AnyUsers>` may come from `impl<T: Users> From<T> for AnyUsers`.
fn is_foreign(path: &Path) -> bool {
    let (Some(first), Some(last)) = (path.segments.first(), path.segments.last()) else { return false };
    let begins_with = |roots: &[&str]| roots.iter().any(|root| first.ident == root);
    if begins_with(&["crate", "self", "super"]) {
        return false;
    }
    let names_a_crate = path.leading_colon.is_some() || begins_with(&["std", "core", "alloc"]);
    STANDARD_TRAITS.iter().any(|name| last.ident == name) || (names_a_crate && last.arguments.is_none())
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
            ("std::convert::Into<AnyUsers>", false),
        ] {
            assert_eq!(is_foreign(&syn::parse_str(path).expect("it is a path")), expected, "{path}");
        }
    }
}
