//! gRPC, gRPC-Web and Connect for services with the option `grpc`.
//!
//! ```
//! use traitwire::RpcResult;
//!
//! #[traitwire::service(grpc = "greet.v1")]
//! trait Greeter: Send + Sync {
//!     async fn greet(&self, #[rpc(field = 1)] name: String) -> RpcResult<String>;
//! }
//!
//! struct Friendly;
//!
//! #[traitwire::service]
//! impl Greeter for Friendly {
//!     async fn greet(&self, name: String) -> RpcResult<String> {
//!         Ok(format!("Hello, {name}!"))
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let url = format!("http://{}", listener.local_addr()?);
//! tokio::spawn(traitwire::serve(listener, GreeterServer::new(Friendly), std::future::pending()));
//!
//! // This calls `/greet.v1.Greeter/Greet` over HTTP/2, as any other gRPC client would.
//! assert_eq!(GreeterStub::connect_grpc(&url).greet("Ada".to_owned()).await?, "Hello, Ada!");
//! # Ok(())
//! # }
//! ```
//!
//! Messages are transcoded where they enter and leave a process. Layers, handlers and logs see the usual JSON, and
//! metadata is in the headers of a call.

mod codec;
pub(crate) mod descriptors;
pub(crate) mod frame;
pub(crate) mod method;
mod nulls;
pub(crate) mod status;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, STANDARD_PAD_INDIFFERENT};
use http::HeaderValue;

#[doc(hidden)]
pub use self::codec::{Codec, Mistake, Role};
pub use crate::reply_metadata::ReplyMetadata;

/// The value of metadata whose name ends in `-bin`.
///
/// ```
/// use traitwire::grpc::{decode_binary, encode_binary};
///
/// assert_eq!(decode_binary(&encode_binary(&[0, 255])), Some(vec![0, 255]));
/// ```
pub fn encode_binary(bytes: &[u8]) -> HeaderValue {
    HeaderValue::try_from(STANDARD_NO_PAD.encode(bytes)).expect("base64 can be sent in a header")
}

/// The bytes in metadata whose name ends in `-bin`; `None` if it is not base64. Of several values that are joined by
/// commas, this is the first.
pub fn decode_binary(value: &HeaderValue) -> Option<Vec<u8>> {
    decode_binary_values(value)?.into_iter().next()
}

/// All values in metadata whose name ends in `-bin`, which proxies may have joined by commas; `None` if one of them is
/// not base64.
pub fn decode_binary_values(value: &HeaderValue) -> Option<Vec<Vec<u8>>> {
    value.to_str().ok()?.split(',').map(|one| STANDARD_PAD_INDIFFERENT.decode(one.trim()).ok()).collect()
}
