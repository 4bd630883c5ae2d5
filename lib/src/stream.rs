//! Replies that are streams: a method returns `RpcResult<RpcStream<T>>`, and its caller gets one item after the other.
//!
//! ```
//! use traitwire::stream::{self, RpcStream, StreamExt};
//! use traitwire::{RpcClient, RpcResult};
//!
//! #[traitwire::service]
//! trait Countdown: Send + Sync {
//!     #[rpc(read_only)]
//!     async fn count(&self, from: u32) -> RpcResult<RpcStream<u32>>;
//! }
//!
//! struct Rocket;
//!
//! #[traitwire::service]
//! impl Countdown for Rocket {
//!     async fn count(&self, from: u32) -> RpcResult<RpcStream<u32>> {
//!         Ok(stream::generate(async move |items| {
//!             for number in (0..=from).rev() {
//!                 items.send(number).await?;
//!             }
//!             Ok(())
//!         }))
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> RpcResult<()> {
//! let rocket = CountdownStub::new(RpcClient::in_process(CountdownServer::new(Rocket)));
//! let mut numbers = rocket.count(3).await?;
//! while let Some(number) = numbers.next().await {
//!     println!("{}", number?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! An item is made when the caller has room for it. So a slow caller slows down its own stream, and no items pile up.
//! A caller that drops the stream ends it, and the server drops its side.
//!
//! # Streams from callers
//!
//! A method whose only parameter is an `RpcStream` receives items. It can return a stream too. If the caller gives up
//! or its connection breaks, the last item is an error: a stream that ends without one is complete.
//!
//! ```
//! use traitwire::stream::{self, RpcStream, StreamExt};
//! use traitwire::{RpcClient, RpcResult};
//!
//! #[traitwire::service]
//! trait Adder: Send + Sync {
//!     async fn sum(&self, numbers: RpcStream<u32>) -> RpcResult<u64>;
//! }
//!
//! struct Patient;
//!
//! #[traitwire::service]
//! impl Adder for Patient {
//!     async fn sum(&self, mut numbers: RpcStream<u32>) -> RpcResult<u64> {
//!         let mut sum = 0;
//!         while let Some(number) = numbers.next().await {
//!             sum += u64::from(number?);
//!         }
//!         Ok(sum)
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> RpcResult<()> {
//! let adder = AdderStub::new(RpcClient::in_process(AdderServer::new(Patient)));
//! assert_eq!(adder.sum(stream::iter([1, 2, 3])).await?, 6);
//! # Ok(())
//! # }
//! ```
//!
//! # Continuing after a broken connection
//!
//! A stub continues a stream by itself if the method says how. With `resume(after = revision)`, it makes the call again
//! with the `revision` of the last item as the argument `after`:
//!
//! ```
//! use schemars::JsonSchema;
//! use serde::{Deserialize, Serialize};
//! use traitwire::{RpcResult, stream::RpcStream};
//!
//! #[derive(Serialize, Deserialize, JsonSchema)]
//! struct Entry {
//!     revision: u64,
//!     text: String,
//! }
//!
//! #[traitwire::service]
//! trait Journal: Send + Sync {
//!     /// Returns all entries after a revision, and then each new one.
//!     #[rpc(read_only, resume(after = revision))]
//!     async fn follow(&self, #[rpc(default)] after: u64) -> RpcResult<RpcStream<Entry>>;
//! }
//! ```

mod generate;
mod shared;
mod wire;

use std::pin::Pin;

/// The traits that provide `next` and the other methods of streams.
pub use futures_util::{Stream, StreamExt};

use crate::error::RpcResult;

pub(crate) use self::generate::HAS_NEXT_ITEM;
pub use self::generate::{ItemSender, generate};
pub use self::shared::Shared;
#[cfg(feature = "client")]
pub(crate) use self::wire::Line;
pub(crate) use self::wire::cut_off;
pub(crate) use crate::call::{Items, StreamItem, StreamSlot};

/// A reply, or the only parameter of a method, that consists of items. An error is the last one.
pub type RpcStream<T> = Pin<Box<dyn Stream<Item = RpcResult<T>> + Send>>;

/// A stream of these items.
pub fn iter<T, I>(items: I) -> RpcStream<T>
where
    I: IntoIterator<Item = T, IntoIter: Send + 'static>,
    T: 'static,
{
    Box::pin(futures_util::stream::iter(items.into_iter().map(Ok)))
}
