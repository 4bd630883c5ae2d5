//! The owner of the memory that callers can make a server hold, by whichever protocol they call.
//!
//! # Invariants
//!
//! - Bytes that a caller causes are charged to one of the budgets of a [`Memory`], unless they are fewer than a
//!   connection takes anyway.
//! - The charge is a [`Reservation`], which is stored with those bytes and so ends when they are freed.
//! - Room is reserved before the bytes are allocated, wherever their number can be known by then.
//! - The budgets are not all meant to be full at once. While the process is short of memory, they shrink.
#![cfg_attr(not(feature = "server"), allow(dead_code, reason = "only a server creates budgets"))]

mod budget;

use std::sync::Arc;

pub(crate) use self::budget::{Budget, Holding, Reservation};
#[cfg(feature = "server")]
pub(crate) use self::budget::{NoRoom, Shortage, UNCOUNTED_BYTES};
#[cfg(feature = "server")]
pub(crate) use self::budget::{bytes_without_spare_room, without_spare_room};
use crate::error::{RpcError, RpcResult};

/// The budgets that the calls of one caller draw on: those of all clients, of the peers, or of one IP address.
#[derive(Debug)]
pub(crate) struct Memory {
    /// What the libraries of HTTP keep for connections, beyond what each takes anyway.
    pub(crate) connections: Arc<Budget>,
    /// Request bodies, and what they expand to by gzip or transcoding.
    pub(crate) bodies: Arc<Budget>,
    /// Large messages on WebSockets that are still arriving. They are apart from the bodies, so that a message can
    /// arrive while those are full, and each of its calls gets the refusal under its own id.
    pub(crate) arriving_messages: Arc<Budget>,
    /// What batches take beside their text. A short text can have thousands of elements.
    pub(crate) batches: Arc<Budget>,
    /// What arguments take beside their text once they are decoded.
    pub(crate) decoded: Arc<Budget>,
    /// The most that one message may take of `decoded`.
    pub(crate) decoded_bytes_max: usize,
    /// What open streams keep: their arguments, the answers of live queries, and items that are made ahead.
    pub(crate) streams: Arc<Budget>,
    /// Replies and items that their callers have not read yet.
    pub(crate) replies: Arc<Budget>,
    /// The longest JSON of one reply, or of one item of a stream.
    pub(crate) reply_bytes_max: usize,
    /// The longest answer to a query that is worth encoding.
    pub(crate) answer_bytes_max: usize,
}

/// Refuses a reply or an item before a protocol makes its copies of it, which no budget counts yet.
#[inline]
pub(crate) fn check_reply(json: &[u8], bytes_max: usize) -> RpcResult<()> {
    if json.len() <= bytes_max { Ok(()) } else { Err(long_reply(bytes_max)) }
}

#[cold]
fn long_reply(bytes_max: usize) -> RpcError {
    let message = format!("the reply would exceed {bytes_max} bytes, the limit of this server: ask for a part of it");
    // The call has run. Only its reply is withheld.
    RpcError::resource_exhausted(message).maybe_executed()
}
