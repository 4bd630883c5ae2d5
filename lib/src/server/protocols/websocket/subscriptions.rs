//! The streams of a connection.

use std::collections::{HashMap, HashSet};
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream::{AbortHandle, SelectAll, abortable, unfold};
use futures_util::{Stream, StreamExt};
use serde::Deserialize;
use serde_json::{Value, json};
use traitwire_schema::MethodDescriptor;

use crate::error::{RpcError, RpcResult};
use crate::jsonrpc::ErrorObject;
use crate::server::pace;
use crate::server::protocols::streams::room::{ItemRoom, Room};
use crate::server::state::{ServerState, StreamPermit, shutting_down};
use crate::stream::{Items, StreamItem};

type Notifications = std::pin::Pin<Box<dyn Stream<Item = Notification> + Send>>;

/// The open subscriptions of a connection.
pub(super) struct Subscriptions {
    state: ServerState,
    /// How many have been opened, which is also the id of the newest.
    begun: u64,
    open: HashMap<u64, Open>,
    notifications: SelectAll<Notifications>,
    room: ItemRoom,
}

/// An open subscription. Its place is free for another one as soon as this is dropped, which is before the client can
/// know that the subscription has ended.
struct Open {
    method: &'static str,
    handle: AbortHandle,
    _permit: StreamPermit,
}

/// An item or the end of a subscription, on its way to the caller.
pub(super) struct Notification {
    method: &'static str,
    subscription: u64,
    content: Content,
}

enum Content {
    Item(StreamItem),
    End(Option<RpcError>),
}

impl Subscriptions {
    pub(super) fn new(state: ServerState) -> Self {
        Self { state, begun: 0, open: HashMap::new(), notifications: SelectAll::new(), room: ItemRoom::default() }
    }

    /// Adds a stream, and returns its id.
    pub(super) fn open(&mut self, method: Option<&'static MethodDescriptor>, items: Items) -> RpcResult<u64> {
        let permit = self.state.stream_permit().map_err(|error| error.for_method(method))?;
        self.begun += 1;
        let subscription = self.begun;
        let method = method.map_or("", |method| method.name);
        let notifications = until_the_end(items).map(move |content| Notification { method, subscription, content });
        let (notifications, handle) = abortable(notifications);
        self.notifications.push(Box::pin(notifications));
        self.open.insert(subscription, Open { method, handle, _permit: permit });
        Ok(subscription)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Ends a subscription. Returns whether it was open.
    pub(super) fn cancel(&mut self, subscription: u64) -> bool {
        let Some(open) = self.open.remove(&subscription) else { return false };
        open.handle.abort();
        true
    }

    /// The next item or end of a subscription, as a text that counts among the unread replies. Without subscriptions,
    /// it never completes.
    pub(super) async fn next(&mut self) -> Bytes {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Bytes> {
        if self.notifications.is_empty() {
            return Poll::Pending;
        }
        ready!(pace::poll_turn(context));
        let room = self.room.poll(&self.state, context);
        if room == Room::Awaited {
            return Poll::Pending;
        }
        pace::count(|| match self.notifications.poll_next_unpin(context) {
            Poll::Ready(Some(notification)) => Poll::Ready(self.write(notification, room)),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        })
    }

    /// The text of a notification. If there is no room for that, the subscription ends, and the text says so instead.
    fn write(&mut self, notification: Notification, room: Room) -> Bytes {
        let Notification { method, subscription, .. } = notification;
        if let Content::End(_) = notification.content {
            self.open.remove(&subscription);
        }
        self.room.count(&self.state, notification.into_json(), room).unwrap_or_else(|error| {
            self.cancel(subscription);
            Notification { method, subscription, content: Content::End(Some(error)) }.into_json().into()
        })
    }

    /// Ends all subscriptions, because the server is shutting down.
    pub(super) fn end_all(&mut self) -> Vec<Notification> {
        self.notifications.clear();
        let open = self.open.drain();
        open.map(|(subscription, Open { method, .. })| Notification {
            method,
            subscription,
            content: Content::End(Some(shutting_down())),
        })
        .collect()
    }
}

/// The items, and then how they have ended.
fn until_the_end(items: Items) -> impl Stream<Item = Content> + Send {
    unfold(Some(items), async |items| {
        let mut items = items?;
        Some(match items.next().await {
            Some(Ok(item)) => (Content::Item(item), Some(items)),
            Some(Err(error)) => (Content::End(Some(error)), None),
            None => (Content::End(None), None),
        })
    })
}

impl Notification {
    /// The text of the JSON-RPC notification.
    pub(super) fn into_json(self) -> Vec<u8> {
        let Self { method, subscription, content } = self;
        let head = format!(r#"{{"jsonrpc":"2.0","method":"{method}","params":{{"subscription":{subscription}"#);
        let mut text = head.into_bytes();
        match content {
            Content::Item(StreamItem { id, json }) => {
                if let Some(id) = id {
                    text.extend_from_slice(format!(r#","id":{}"#, Value::from(id)).as_bytes());
                }
                if let Some(json) = json {
                    // Otherwise the braces after a large item would double the buffer.
                    text.reserve(json.len() + r#","result":}}"#.len());
                    text.extend_from_slice(br#","result":"#);
                    text.extend_from_slice(&json);
                }
            }
            Content::End(error) => {
                let error = json!(error.map(ErrorObject::from));
                text.extend_from_slice(format!(r#","error":{error}"#).as_bytes());
            }
        }
        text.extend_from_slice(b"}}");
        text
    }
}

/// What the parameters of `rpc.cancel` name.
pub(super) enum Cancelled {
    /// `[1]` or `{"subscription":1}`.
    Subscription(u64),
    /// The ids of a stub's calls: `{"calls":[1,2]}`.
    Calls(HashSet<u64>),
}

impl Cancelled {
    pub(super) fn read(params: &str) -> Option<Self> {
        // An untagged enum would buffer the parameters, at many times their size.
        #[derive(Deserialize)]
        struct ByName {
            subscription: Option<u64>,
            calls: Option<HashSet<u64>>,
        }
        if let Ok([id]) = serde_json::from_str::<[u64; 1]>(params) {
            return Some(Self::Subscription(id));
        }
        let ByName { subscription, calls } = serde_json::from_str(params).ok()?;
        subscription.map(Self::Subscription).or(calls.map(Self::Calls))
    }
}
