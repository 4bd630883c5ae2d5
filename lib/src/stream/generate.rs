//! Streams from ordinary `async` code.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use super::RpcStream;
use crate::error::{RpcError, RpcResult};
use crate::task::after_others;

/// The `size_hint` of a generated stream whose producer has made the next item, and waits to send it.
pub(crate) const HAS_NEXT_ITEM: (usize, Option<usize>) = (1, None);

/// Makes a stream of what `produce` sends. The stream ends when `produce` has returned and every clone of the sender is
/// gone; an error of `produce` is its last item.
///
/// `produce` runs while the caller waits for an item, at most one item ahead, and is dropped with the stream. The
/// [module](crate::stream) has an example.
pub fn generate<T, F>(produce: impl FnOnce(ItemSender<T>) -> F) -> RpcStream<T>
where
    T: Send + 'static,
    F: Future<Output = RpcResult<()>> + Send + 'static,
{
    // Room for one item only, so that a slow caller slows the producer down and nothing piles up.
    let (sender, items) = mpsc::channel(1);
    let producer: BoxFuture<'static, RpcResult<()>> = Box::pin(produce(ItemSender(sender)));
    Box::pin(Generated { items, producer: Some(producer), failed: None })
}

/// Sends the items of a stream that [`generate`] makes.
pub struct ItemSender<T>(mpsc::Sender<T>);

impl<T> ItemSender<T> {
    /// Sends an item. Waits until the stream has yielded the previous one.
    ///
    /// # Errors
    /// If the stream was dropped. Only a sender that was moved to another task can see this, because the producer is
    /// dropped with the stream.
    pub async fn send(&self, item: T) -> RpcResult<()> {
        self.0.send(item).await.map_err(|_| RpcError::unavailable("the caller no longer wants the stream"))
    }

    /// Sends an item, and waits until the caller wants the next one. So the producer makes no item ahead, which for
    /// large items saves memory while a caller is slow. If this is cancelled, the item may have been sent.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    pub async fn hand_over(&self, item: T) -> RpcResult<()> {
        self.send(item).await?;
        // The stream yields the item when its producer pauses, and polls the producer again only for the next one.
        after_others().await;
        Ok(())
    }
}

impl<T> Clone for ItemSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for ItemSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ItemSender").finish_non_exhaustive()
    }
}

/// Polls the producer as part of the stream. A spawned producer would outlive a caller that has left.
struct Generated<T> {
    items: mpsc::Receiver<T>,
    /// `None` once it has returned, because a finished future must not be polled again.
    producer: Option<BoxFuture<'static, RpcResult<()>>>,
    /// The error of the producer. It is held back until the items that were sent before it have been yielded.
    failed: Option<RpcError>,
}

impl<T> Stream for Generated<T> {
    type Item = RpcResult<T>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<RpcResult<T>>> {
        loop {
            match self.items.poll_recv(context) {
                Poll::Ready(Some(item)) => return Poll::Ready(Some(Ok(item))),
                // All senders are gone and the producer has returned: its error, if any, comes once, and then the end.
                Poll::Ready(None) if self.producer.is_none() => return Poll::Ready(self.failed.take().map(Err)),
                Poll::Ready(None) | Poll::Pending => {}
            }
            // A clone of the sender may outlive the producer, and still send items.
            let Some(producer) = &mut self.producer else { return Poll::Pending };
            match producer.as_mut().poll(context) {
                Poll::Ready(result) => {
                    self.producer = None;
                    self.failed = result.err();
                }
                // The producer may wait because it has just sent an item. `poll_recv` would hide that item once the
                // task has used up its budget with Tokio's scheduler, but `try_recv` does not.
                Poll::Pending => {
                    return match self.items.try_recv() {
                        Ok(item) => Poll::Ready(Some(Ok(item))),
                        Err(_) => Poll::Pending,
                    };
                }
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // The room that an item leaves goes to a waiting sender at once.
        if self.items.capacity() == 0 { HAS_NEXT_ITEM } else { (0, None) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::{FutureExt, StreamExt};

    use super::*;

    #[tokio::test]
    async fn items_come_in_order_and_an_error_comes_last() {
        let stream = generate(async |items| {
            for number in 0..100 {
                items.send(number).await?;
                if number % 7 == 0 {
                    tokio::task::yield_now().await;
                }
            }
            Err(RpcError::internal("done"))
        });
        let items: Vec<RpcResult<u32>> = stream.collect().await;
        assert_eq!(items.len(), 101);
        assert!(items[..100].iter().enumerate().all(|(at, item)| *item == Ok(at as u32)));
        assert_eq!(items[100], Err(RpcError::internal("done")));
    }

    #[tokio::test]
    async fn a_producer_is_ahead_only_if_the_stream_says_so() {
        for (hands_over, expected_made, expected_hint) in [(false, 4, HAS_NEXT_ITEM), (true, 3, (0, None))] {
            let made = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&made);
            let mut stream = generate(async move |items| {
                loop {
                    let item = counter.fetch_add(1, Ordering::Relaxed);
                    if hands_over { items.hand_over(item).await? } else { items.send(item).await? }
                }
            });
            for expected in 0..3 {
                assert_eq!(stream.next().await, Some(Ok(expected)));
            }
            assert_eq!((made.load(Ordering::Relaxed), stream.size_hint()), (expected_made, expected_hint));
        }
    }

    #[tokio::test]
    async fn an_item_arrives_that_was_sent_at_the_end_of_a_turn_of_the_task() {
        let mut stream = generate(async |items| {
            items.send(1).await?;
            loop {
                tokio::task::coop::consume_budget().await;
            }
        });
        assert_eq!(stream.next().await, Some(Ok(1)));
    }

    #[tokio::test]
    async fn a_stream_goes_on_while_a_task_has_the_sender() {
        let mut stream = generate(async |items: ItemSender<u8>| {
            tokio::spawn(async move { while items.send(1).await.is_ok() {} });
            Ok(())
        });
        assert_eq!(stream.next().await, Some(Ok(1)));
        assert_eq!(stream.next().await, Some(Ok(1)));
        let idle = generate(async |_items: ItemSender<u8>| std::future::pending().await);
        assert!(idle.into_future().now_or_never().is_none());
    }
}
