//! The calls that wait for their replies, in HTTP batches and on WebSockets alike.
//!
//! A call has a slot in a table instead of a channel and a timer of its own, which would cost more than its JSON.
//! The table does no I/O.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use tokio::time::Instant;

use crate::error::RpcResult;

/// Calls by their ids, each with a note `T` of its transport.
///
/// An id is used again once the transport has closed its call and the caller has gone, so that a late reply never
/// reaches another caller.
#[derive(Debug, Default)]
pub(super) struct CallTable<T> {
    slots: Vec<Slot<T>>,
    /// The ids that no call has.
    free: Vec<usize>,
}

#[derive(Debug)]
struct Slot<T> {
    caller: Caller,
    /// Whether the transport still expects a reply.
    is_open: bool,
    note: T,
}

#[derive(Debug)]
enum Caller {
    Waiting {
        deadline: Option<Instant>,
        waker: Option<Waker>,
    },
    /// The caller has not taken the result yet.
    Answered(RpcResult<Bytes>),
    Gone,
}

impl<T> CallTable<T> {
    /// Adds a call and returns its id, which may be that of an earlier call that has ended. `note` is whatever the
    /// transport wants to remember about the call, such as the number of its WebSocket message.
    pub(super) fn open(&mut self, deadline: Option<Instant>, note: T) -> usize {
        let slot = Slot { caller: Caller::Waiting { deadline, waker: None }, is_open: true, note };
        match self.free.pop() {
            Some(id) => {
                self.slots[id] = slot;
                id
            }
            None => {
                self.slots.push(slot);
                self.slots.len() - 1
            }
        }
    }

    /// Passes a result to the caller, if it still waits. The call stays open.
    pub(super) fn answer(&mut self, id: usize, result: RpcResult<Bytes>) {
        let caller = &mut self.slots[id].caller;
        if let Caller::Waiting { waker, .. } = caller {
            let waker = waker.take();
            *caller = Caller::Answered(result);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Notes that the transport has finished with a call, whose caller has an answer or has gone.
    pub(super) fn close(&mut self, id: usize) {
        let slot = &mut self.slots[id];
        assert!(slot.is_open && !matches!(slot.caller, Caller::Waiting { .. }), "a caller would wait forever");
        slot.is_open = false;
        if matches!(slot.caller, Caller::Gone) {
            self.free.push(id);
        }
    }

    /// Answers a call and closes it.
    pub(super) fn finish(&mut self, id: usize, result: RpcResult<Bytes>) {
        self.answer(id, result);
        self.close(id);
    }

    /// Takes the result of a call, or registers the task to be woken when there is one. Once the result is taken, the
    /// caller counts as gone, and must not use the id again.
    pub(super) fn poll(&mut self, id: usize, context: &Context<'_>) -> Poll<RpcResult<Bytes>> {
        if let Caller::Waiting { waker, .. } = &mut self.slots[id].caller {
            if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                *waker = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        match self.take_caller(id) {
            Caller::Answered(result) => Poll::Ready(result),
            // Neither occurs: a waiting caller has returned above, and one that is gone does not poll.
            Caller::Waiting { .. } | Caller::Gone => Poll::Pending,
        }
    }

    /// Notes that a caller has given up. Returns whether it was still waiting.
    pub(super) fn abandon(&mut self, id: usize) -> bool {
        matches!(self.take_caller(id), Caller::Waiting { .. })
    }

    /// Marks the caller as gone, and returns its previous state. Frees the id if the transport has closed the call.
    ///
    /// Must be called only once for each call: a second time would free its id twice.
    fn take_caller(&mut self, id: usize) -> Caller {
        let slot = &mut self.slots[id];
        if !slot.is_open {
            self.free.push(id);
        }
        std::mem::replace(&mut slot.caller, Caller::Gone)
    }

    /// The number of ids in use.
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// All ids, including the free ones.
    pub(super) fn ids(&self) -> std::ops::Range<usize> {
        0..self.slots.len()
    }

    /// Whether the transport expects a reply with this id, which may be any number.
    pub(super) fn is_open(&self, id: usize) -> bool {
        self.slots.get(id).is_some_and(|slot| slot.is_open)
    }

    /// Whether the caller still wants a result. Check an id from the wire with [`Self::is_open`] first.
    pub(super) fn is_waiting(&self, id: usize) -> bool {
        matches!(self.slots[id].caller, Caller::Waiting { .. })
    }

    /// The deadline of a call whose caller still waits.
    pub(super) fn deadline(&self, id: usize) -> Option<Instant> {
        match self.slots[id].caller {
            Caller::Waiting { deadline, .. } => deadline,
            Caller::Answered(_) | Caller::Gone => None,
        }
    }

    /// The note of a call. It stays until another call gets the id.
    pub(super) fn note(&self, id: usize) -> &T {
        &self.slots[id].note
    }
}

/// A transport with a [`CallTable`], as its callers see it.
pub(super) trait HasCalls {
    /// See [`CallTable::poll`].
    fn poll_reply(&self, id: usize, context: &Context<'_>) -> Poll<RpcResult<Bytes>>;

    /// See [`CallTable::abandon`].
    fn abandon(&self, id: usize);
}

/// The reply to a call. A caller that drops it no longer wants it.
#[derive(Debug)]
pub(super) struct PendingReply<C: HasCalls> {
    calls: Arc<C>,
    /// `None` after the reply, when another call may have the id.
    id: Option<usize>,
}

impl<C: HasCalls> PendingReply<C> {
    pub(super) fn new(calls: &Arc<C>, id: usize) -> Self {
        Self { calls: Arc::clone(calls), id: Some(id) }
    }
}

impl<C: HasCalls> Future for PendingReply<C> {
    type Output = RpcResult<Bytes>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        let Some(id) = self.id else { return Poll::Pending };
        let result = ready!(self.calls.poll_reply(id, context));
        self.id = None;
        Poll::Ready(result)
    }
}

impl<C: HasCalls> Drop for PendingReply<C> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.calls.abandon(id);
        }
    }
}
