//! Room for the items of streams among the unread replies, whichever protocol carries them.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, Sleep, sleep};

use crate::error::RpcResult;
use crate::memory::{UNCOUNTED_BYTES, without_spare_room};
use crate::server::state::ServerState;

/// How often a stream that waits for room among the unread replies looks again.
const ROOM_PAUSE: Duration = Duration::from_millis(50);

/// What a stream knows about room for its next chunk among the unread replies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum Room {
    /// There is none yet, so the stream takes no items.
    Awaited,
    /// The stream has found some, so the chunk may exceed the budget.
    Granted,
    /// A large chunk must get a reservation, or the stream ends.
    Unchecked,
}

/// Admits the items of one response, or of one WebSocket.
#[derive(Default)]
pub(in crate::server) struct ItemRoom {
    /// Whether a chunk has counted among the unread replies.
    has_large_items: bool,
    /// Since when it waits for room, and when it looks again.
    lacks_room: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl ItemRoom {
    /// Says whether the stream may make its next chunk, given the budget for unread replies.
    ///
    /// A stream that has had large items waits while the budget is full (`Awaited`), until there is room (`Granted`).
    /// So other callers, who fill the budget by not reading, do not end it. After `write_timeout` it stops waiting, and
    /// a stream without large items never waits. Both get `Unchecked`: a large chunk that does not fit ends the stream.
    pub(in crate::server) fn poll(&mut self, state: &ServerState, context: &mut Context<'_>) -> Room {
        while self.has_large_items && !state.has_room_for_reply() {
            let (since, pause) = self.lacks_room.get_or_insert_with(|| (Instant::now(), Box::pin(sleep(ROOM_PAUSE))));
            if since.elapsed() >= state.limits().write_timeout {
                return Room::Unchecked;
            }
            if pause.as_mut().poll(context).is_pending() {
                return Room::Awaited;
            }
            pause.as_mut().reset(Instant::now() + ROOM_PAUSE);
        }
        self.lacks_room = None;
        if self.has_large_items { Room::Granted } else { Room::Unchecked }
    }

    /// Counts a chunk among the unread replies until it is dropped. If there is no room for it, its stream must end
    /// with the error.
    pub(in crate::server) fn count(&mut self, state: &ServerState, chunk: Vec<u8>, room: Room) -> RpcResult<Bytes> {
        let chunk = without_spare_room(chunk);
        if chunk.len() <= UNCOUNTED_BYTES {
            return Ok(chunk.into());
        }
        self.has_large_items = true;
        // `poll` has found room, so the chunk is counted even if it exceeds the budget.
        let reservation = if room == Room::Granted && chunk.len() <= state.limits().reply_bytes {
            state.reserve_reply_unchecked(chunk.len())
        } else {
            state.reserve_reply(chunk.len())?
        };
        Ok(reservation.attach_to(chunk.into()))
    }
}
