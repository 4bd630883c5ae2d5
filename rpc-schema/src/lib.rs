//! The schemas of Traitwire's services: a descriptor for each annotated trait, a JSON Schema for each message, and the
//! API descriptions and compatibility checks that are made from them. The macro's code generator is here too.
//!
//! The attribute `#[traitwire::service]` on a trait `Greeter` generates a [`ServiceDescriptor`], the static
//! `GREETER_SERVICE`. Start from there:
//!
//! - [`Catalogue`] collects the services of an application. It makes their JSON Schemas, OpenAPI and OpenRPC documents,
//!   `.proto` files, MCP tools, a TypeScript client, Markdown and HTML.
//! - [`Contract`] is what a client and a server must agree on, [`diff`] compares two contracts and says which side a
//!   change breaks, and [`ContractLock`] remembers the contract that was approved last.
//! - [`testing`] keeps exported API descriptions and the contract up to date from a test in three lines.
//! - [`check()`] explains why a JSON value is not valid against a schema, and [`example()`] makes a value that is:
//!
//! ```
//! use serde_json::json;
//!
//! let schema = json!({
//!     "type": "object",
//!     "properties": { "key": { "type": "string", "minLength": 1 } },
//!     "required": ["key"],
//! });
//! let valid = traitwire_schema::example(&schema);
//! assert_eq!(traitwire_schema::check(&schema, &valid)?, []);
//!
//! let violations = traitwire_schema::check(&schema, &json!({}))?;
//! assert_eq!(violations[0].to_string(), "`key` is missing");
//! # Ok::<(), traitwire_schema::SchemaTooComplex>(())
//! ```
//!
//! # Features
//!
//! None is enabled by default. Without them, the crate has what a server needs to run: descriptors, [`Code`],
//! [`check()`] and [`nearest()`].
//!
//! - `documents`: [`Catalogue`] and everything that is made from it, and [`example()`].
//! - `codegen`: the code generator behind the attribute, and the service index for build scripts.

mod aliases;
#[cfg_attr(not(feature = "documents"), allow(dead_code, reason = "documents use the rest"))]
mod arguments;
#[cfg(feature = "documents")]
mod catalogue;
mod code;
#[cfg(feature = "codegen")]
pub mod codegen;
#[cfg(feature = "documents")]
mod compat;
#[cfg(feature = "documents")]
mod contract_lock;
mod descriptor;
#[doc(hidden)]
pub mod doc_comment;
#[cfg(feature = "documents")]
mod documents;
mod error;
#[cfg(feature = "documents")]
mod example;
#[cfg(feature = "__generator")]
#[doc(hidden)]
pub mod generator;
#[doc(hidden)]
pub mod key_kind;
mod nearest;
#[doc(hidden)]
pub mod node_services;
#[cfg(feature = "documents")]
mod references;
#[cfg_attr(not(feature = "documents"), allow(dead_code, reason = "documents use the rest"))]
mod schema;
mod service_index;
mod since;
#[cfg(feature = "documents")]
pub mod testing;
#[cfg(feature = "text")]
#[doc(hidden)]
pub mod text;
mod validate;
mod variants;

#[doc(hidden)]
pub use arguments::ArgumentRules;
pub use arguments::argument_fields;
#[cfg(feature = "documents")]
pub use catalogue::{Catalogue, DocumentInfo, Message, Messages};
pub use code::Code;
#[cfg(feature = "documents")]
pub use compat::{CONTRACT_FORMAT, Contract, Exchange, MethodContract, ServiceContract, diff};
#[cfg(feature = "documents")]
pub use contract_lock::{AcceptedBreak, Allowance, BlessError, CONTRACT_LOCK_FORMAT, ContractLock};
pub use descriptor::{
    Compat, ErrorDescriptor, Idempotency, MethodDescriptor, Parameters, Resume, SchemaOf, ServiceDescriptor,
    StreamDescriptor, ToolOffer, schema_of,
};
#[doc(hidden)]
pub use descriptor::{GrpcOptions, MessageDecoder};
#[cfg(feature = "documents")]
pub use documents::html_policy;
#[cfg(feature = "documents")]
#[doc(hidden)]
pub use documents::{Tool, grpc};
pub use error::{NameConflict, SchemaError};
#[cfg(feature = "documents")]
pub use example::example;
pub use nearest::nearest;
#[doc(hidden)]
pub use nearest::{nearest_method, resembles};
pub use service_index::{assert_distinct_names, join_services};
#[doc(hidden)]
pub use since::TooNew;
pub use validate::{SchemaTooComplex, SchemaViolation, ViolationKind, check};
