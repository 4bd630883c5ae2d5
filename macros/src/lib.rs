//! The procedural macros of Traitwire.
//!
//! - The attribute [`macro@service`] turns a trait into an RPC service. It derives the server's dispatch table, a typed
//!   client (the stub), a mock, and a descriptor from which each message gets its JSON Schema. With the option
//!   `replicated`, it also derives a state machine for Raft.
//! - The derive [`macro@ServiceError`] chooses what callers see of an error type.
//!
//! Use them through the crate `traitwire`, as in `#[traitwire::service]`, because the generated code needs it. The
//! tests of that crate run the examples here.
//!
//! This crate is only the entry point. The code generator is the module `codegen` of `traitwire-schema`.

use proc_macro::TokenStream;

#[doc = include_str!("service.md")]
#[proc_macro_attribute]
pub fn service(attribute: TokenStream, item: TokenStream) -> TokenStream {
    traitwire_schema::codegen::expand(attribute.into(), item.into()).into()
}

#[doc = include_str!("service_error.md")]
#[proc_macro_derive(ServiceError, attributes(rpc))]
pub fn service_error(item: TokenStream) -> TokenStream {
    traitwire_schema::codegen::derive_service_error(item.into()).into()
}
