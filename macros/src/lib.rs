//! The procedural macros of Traitwire.
//!
//! - The attribute [`macro@service`] turns a trait into an RPC service. It derives the server's dispatch table, a typed
//!   client (the stub), a mock, and a descriptor from which each message gets its JSON Schema. With the option
//!   `replicated`, it also derives a state machine for Raft.
//! - The derive [`macro@ServiceError`] chooses what callers see of an error type.
//! - The derive [`macro@Key`] makes a type the key of a table. It is used through `traitwire_raft::table`.
//!
//! Use them through the crate `traitwire`, as in `#[traitwire::service]`, because the generated code needs it. The
//! tests of that crate run the examples here.
//!
//! This crate is only the entry point. The code generator is the module `codegen` of `traitwire-schema`, because
//! build scripts read the same traits with the same parser, and a crate of procedural macros can export nothing else.

use proc_macro::TokenStream;

// `cargo test --doc` ignores `doctest = false`, so the examples are hidden from it here.
#[cfg_attr(not(doctest), doc = include_str!("service.md"))]
#[proc_macro_attribute]
pub fn service(attribute: TokenStream, item: TokenStream) -> TokenStream {
    traitwire_schema::codegen::expand(attribute.into(), item.into()).into()
}

#[cfg_attr(not(doctest), doc = include_str!("service_error.md"))]
// `hidden` needs `#[serde(skip)]`, also on a type that derives nothing of serde.
#[proc_macro_derive(ServiceError, attributes(rpc, serde))]
pub fn service_error(item: TokenStream) -> TokenStream {
    traitwire_schema::codegen::derive_service_error(item.into()).into()
}

/// Makes a struct or an enum whose fields are keys the key of a table. It sorts as with `#[derive(Ord)]`.
///
/// Stored keys hold no names, so fields must keep their order, and variants their discriminants: add a new variant
/// last. A node refuses a release in which a name has moved.
#[proc_macro_derive(Key)]
pub fn key(item: TokenStream) -> TokenStream {
    traitwire_schema::codegen::derive_key(item.into()).into()
}
