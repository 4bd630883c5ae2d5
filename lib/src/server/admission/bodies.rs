//! The request bodies that a server holds, and which of them make room when there are too many.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::memory::{Budget, NoRoom, Reservation};
use crate::sync::Mutex;

/// How long a body may be arriving before it is given up for others when there is no room for all.
///
/// Otherwise a few callers that each send a large body, one byte at a time, could keep a server full for good.
const ARRIVING_MAX: Duration = Duration::from_secs(1);

/// How much memory is allocated at once for a body that announces its size. More follows as the body arrives, since the
/// announcement may be a lie.
const ALLOCATED_BYTES_MAX: usize = 256 << 10;

/// The request bodies that a server holds.
///
/// A body counts until its last part is dropped, which may be long after the response: a handler can outlive its
/// caller.
#[derive(Default)]
pub(in crate::server) struct Bodies {
    /// The bodies of several chunks that are still arriving, oldest first.
    arriving: Mutex<BTreeMap<u64, Arc<ArrivingBody>>>,
    next_id: AtomicU64,
}

struct ArrivingBody {
    since: Instant,
    /// `None` once the body was given up to make room for others.
    buffer: Mutex<Option<Buffer>>,
}

struct Buffer {
    bytes: Vec<u8>,
    /// Covers the capacity of the vector.
    reservation: Reservation,
}

impl Bodies {
    /// Reserves room for `bytes` of a body. If the budget is full, gives up bodies that are arriving slowly.
    pub(in crate::server) fn reserve(&self, budget: &Arc<Budget>, bytes: usize) -> Result<Reservation, NoRoom> {
        budget.reserve(bytes).or_else(|_| self.make_room(|| budget.reserve(bytes), None))
    }

    /// Begins a body of several chunks, which others may give up if it arrives slowly.
    ///
    /// `reservation` is the room that it has so far. `announced` is the size that its caller has stated, or 0 if that
    /// is unknown. `since` is when it began to arrive.
    pub(in crate::server) fn begin(
        &self,
        reservation: Reservation,
        announced: usize,
        since: Instant,
    ) -> BodyBuffer<'_> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let given_up = reservation.budget().whole().no_room();
        let buffer = Mutex::new(Some(Buffer { bytes: Vec::new(), reservation }));
        let body = Arc::new(ArrivingBody { since, buffer });
        self.arriving().insert(id, Arc::clone(&body));
        BodyBuffer { bodies: self, id, body, announced, given_up }
    }

    /// Gives up bodies that have been arriving for too long, the oldest first, until `reserve` succeeds. Spares the
    /// body `except`, which needs the room.
    fn make_room<T>(&self, mut reserve: impl FnMut() -> Result<T, NoRoom>, except: Option<u64>) -> Result<T, NoRoom> {
        let mut arriving = self.arriving();
        loop {
            let no_room = match reserve() {
                Ok(reserved) => return Ok(reserved),
                Err(no_room) => no_room,
            };
            let oldest = arriving.iter().find(|(id, _)| Some(**id) != except);
            let Some((&id, body)) = oldest else { return Err(no_room) };
            // An address that has used up its share gains nothing from the bodies of others.
            if no_room.is_share || body.since.elapsed() < ARRIVING_MAX {
                return Err(no_room);
            }
            // This frees the reservation. The reader of the body finds the buffer gone, and rejects its request.
            drop(body.buffer.lock().take());
            arriving.remove(&id);
        }
    }

    fn arriving(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<ArrivingBody>>> {
        self.arriving.lock()
    }
}

/// A body that arrives in several chunks.
pub(in crate::server) struct BodyBuffer<'a> {
    bodies: &'a Bodies,
    id: u64,
    body: Arc<ArrivingBody>,
    announced: usize,
    /// The refusal if the body is given up to make room for others.
    given_up: NoRoom,
}

impl BodyBuffer<'_> {
    /// Adds a chunk, and gives up other slow bodies if it needs their room. Fails if there is still no room, or if this
    /// body has been given up itself.
    pub(in crate::server) fn push(&self, chunk: &[u8]) -> Result<(), NoRoom> {
        self.try_push(chunk).or_else(|no_room| {
            // No room that others make could help a body that has been given up.
            if self.body.buffer.lock().is_none() {
                return Err(no_room);
            }
            self.bodies.make_room(|| self.try_push(chunk), Some(self.id))
        })
    }

    /// Adds a chunk without giving up other bodies. Fails if the budget has no room for the larger buffer, or if this
    /// body has been given up.
    fn try_push(&self, chunk: &[u8]) -> Result<(), NoRoom> {
        let mut buffer = self.body.buffer.lock();
        let Buffer { bytes, reservation } = buffer.as_mut().ok_or(self.given_up)?;
        let needed = bytes.len() + chunk.len();
        if needed > bytes.capacity() {
            // Doubling keeps chunks of one byte from being copied over and over.
            let mut capacity = needed.max(bytes.capacity() * 2);
            if self.announced > 0 {
                // The announced size may be a lie, so only `ALLOCATED_BYTES_MAX` of it are allocated in advance. The
                // buffer grows beyond the announced size only as far as the bytes that have arrived need.
                let at_least = self.announced.min(ALLOCATED_BYTES_MAX);
                let at_most = self.announced.max(needed);
                capacity = capacity.clamp(at_least, at_most);
            }
            reservation.grow(capacity.saturating_sub(reservation.bytes()))?;
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(chunk);
        Ok(())
    }

    /// The whole body. Fails if it was given up to make room for others.
    pub(in crate::server) fn finish(self) -> Result<Bytes, NoRoom> {
        let Buffer { bytes, reservation } = self.body.buffer.lock().take().ok_or(self.given_up)?;
        Ok(reservation.attach_to(Bytes::from(bytes)))
    }
}

impl Drop for BodyBuffer<'_> {
    fn drop(&mut self) {
        self.bodies.arriving().remove(&self.id);
    }
}
