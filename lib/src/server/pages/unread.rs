//! Bounds the pages that are made for each request, such as the metrics, until their callers have read them.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::RpcResult;
use crate::memory::{Budget, Holding};

/// Room for about 24 copies of a node's metrics.
const UNREAD_BYTES_MAX: usize = 4 << 20;

/// A budget apart from that of replies, so that operators can still watch a server whose callers have filled those.
pub(in crate::server) struct UnreadPages(Arc<Budget>);

impl UnreadPages {
    pub(in crate::server) fn new() -> Self {
        Self(Budget::new(Holding::Pages, UNREAD_BYTES_MAX))
    }

    /// Charges a page until its last part has been written.
    pub(in crate::server) fn hold(&self, page: Vec<u8>) -> RpcResult<Bytes> {
        let reservation = self.0.reserve(self.0.counted_size(page.len()))?;
        Ok(reservation.attach_to(page.into()))
    }
}
