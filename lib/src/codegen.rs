//! What generated code calls. It changes together with the macro, so nothing here is part of the public API.

mod bounds;
mod in_place;
mod input;
pub(crate) mod mock;
pub mod not_http;
mod respond;
mod result_alias;
mod status;
mod stream_memory;
mod streams;
mod task;

pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use schemars;
pub use serde;
pub use traitwire_schema::{
    Code, Compat, ErrorDescriptor, GrpcOptions, Idempotency, MethodDescriptor, Parameters, Resume, SchemaOf,
    ServiceDescriptor, StreamDescriptor, ToolOffer, assert_distinct_names, join_services, key_kind, schema_of,
};

pub use crate::dispatch::{to_wire, unknown_method};
pub use crate::error::internal::log_and_hide;
pub use crate::handler::panic_error;
pub use crate::json::decode::{
    UnknownFields, blames_usual_form, check_version, only_field, tree_bytes, usual_form, variants, variants_in,
};
pub use crate::json::text;
pub use crate::json::verbatim::Verbatim;
pub use crate::layer::wrapped::WrappedLayers;
#[cfg(feature = "client")]
pub use crate::transport::receive::lower_default_reply_bytes;
pub use bounds::{
    BoxFuture, Described, DescribedParameter, DescribedState, FromFailedCall, Method, answer, answer_typed, ask,
    ask_typed, error_descriptor, error_response, method_descriptor, state_schema, unanswered,
};
pub use in_place::{InPlace, Text, Unwritten, check, check_logged, query, query_typed, received, run, run_typed};
pub use input::{
    answer_from_items, answer_with_stream_from_items, ask_for_stream_with_items, ask_with_items, into_own_error,
    own_error,
};
pub use mock::{Either, SharedMock};
pub use respond::encode_message;
#[cfg(feature = "testing")]
pub(crate) use respond::is_unencodable;
pub use result_alias::{PlainReply, Reply};
pub use status::{
    HasCodes, HasStatus, HasText, LogsCauses, LogsDebug, LogsDisplay, LogsDocs, NoCodes, NoStatus, NoText, Probe,
    Shown, Status,
};
pub use stream_memory::StreamMemory;
pub use streams::{
    Position, Streams, answer_with_items, answer_with_stream, answer_with_stream_typed, ask_for_stream,
    ask_for_stream_typed, last_position, position_of, set_position,
};
pub use task::{GivenByTask, TaskOutcome, assert_given_by_task, failed_call, failed_outcome, hidden_error};

/// Emits its content if this crate has the feature `testing`.
#[cfg(feature = "testing")]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_testing {
    ($($item:tt)*) => { $($item)* };
}

/// Emits its content if this crate has the feature `testing`.
#[cfg(not(feature = "testing"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_testing {
    ($($item:tt)*) => {};
}

/// Emits its content unless this crate has the feature `testing`.
#[cfg(not(feature = "testing"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __unless_testing {
    ($($item:tt)*) => { $($item)* };
}

/// Emits its content unless this crate has the feature `testing`.
#[cfg(feature = "testing")]
#[doc(hidden)]
#[macro_export]
macro_rules! __unless_testing {
    ($($item:tt)*) => {};
}

/// Required by the constructors of mocks that do not exist. No type implements it.
#[diagnostic::on_unimplemented(
    message = "mocks need the feature `testing` of the crate `traitwire`: add it in `[dev-dependencies]`",
    label = "this mock does not exist without the feature"
)]
pub trait FeatureTesting {}

/// The type that does not implement [`FeatureTesting`]. Thanks to its lifetime, the compiler only notices that where a
/// mock is made.
#[derive(Debug)]
pub struct Mocks<'a>(std::marker::PhantomData<&'a ()>);

/// A condition for implementations that exist only to shape an error. No type implements it.
pub trait Never {}

/// Emits its content if this crate has the feature `client`.
#[cfg(feature = "client")]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_client {
    ($($item:tt)*) => { $($item)* };
}

/// Emits its content if this crate has the feature `client`.
#[cfg(not(feature = "client"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_client {
    ($($item:tt)*) => {};
}

/// Emits its content if this crate has the feature `grpc`.
#[cfg(feature = "grpc")]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_grpc {
    ($($item:tt)*) => { $($item)* };
}

/// Emits its content if this crate has the feature `grpc`.
#[cfg(not(feature = "grpc"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_grpc {
    ($($item:tt)*) => {};
}

/// Fails unless this crate has the feature `grpc`.
#[cfg(feature = "grpc")]
#[doc(hidden)]
#[macro_export]
macro_rules! __needs_grpc {
    () => {};
}

/// Fails unless this crate has the feature `grpc`.
#[cfg(not(feature = "grpc"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __needs_grpc {
    () => {
        ::core::compile_error!("the option `grpc` needs the feature `grpc` of the crate `traitwire`: add it");
    };
}

/// Fails unless the build has the crate `traitwire-raft`.
#[cfg(feature = "__raft")]
#[doc(hidden)]
#[macro_export]
macro_rules! __needs_raft {
    () => {};
}

/// Fails unless the build has the crate `traitwire-raft`.
#[cfg(not(feature = "__raft"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __needs_raft {
    () => {
        ::core::compile_error!("the option `replicated` needs the crate `traitwire-raft`: add it to `[dependencies]`");
    };
}

pub use crate::__if_client as if_client;
pub use crate::__if_grpc as if_grpc;
pub use crate::__if_testing as if_testing;
pub use crate::__needs_grpc as needs_grpc;
pub use crate::__needs_raft as needs_raft;
pub use crate::__not_an_http_service as not_an_http_service;
pub use crate::__unless_testing as unless_testing;
