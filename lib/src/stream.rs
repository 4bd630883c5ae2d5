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
//! An item is made when the caller has room for it. So a slow caller slows down its own stream, and costs no memory. A
//! caller that drops the stream ends it, and the server drops its side.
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

pub use self::generate::{ItemSender, generate};
pub use self::shared::Shared;
#[cfg(feature = "client")]
pub(crate) use self::wire::Line;
pub(crate) use self::wire::{Items, StreamItem, StreamSlot};

/// A reply that consists of items. An error is the last one.
pub type RpcStream<T> = Pin<Box<dyn Stream<Item = RpcResult<T>> + Send>>;
