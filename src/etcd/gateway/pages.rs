//! Pages of keys. etcd limits a page by its keys but a reply by its size, and for each page it counts all keys up to
//! the end of the range. Without an earlier end, the time to read all keys would grow with the square of their number.

use std::sync::atomic::{AtomicU64, Ordering};

use traitwire::RpcResult;
use traitwire::sync::Mutex;

use super::replies::is_too_large;
use super::{Gateway, Terms};
use crate::etcd::messages::{Bytes, Int, RangeReply, RangeRequest};
use crate::services::kv::RANGE_KEYS_MAX;

/// A page that was too large is asked for again with this many times fewer keys. Each such attempt may cost 64 MiB.
const PAGE_SHRINK: u64 = 8;
/// A range with fewer keys left than this is not worth an earlier end.
const LONG_RANGE_KEYS: u64 = 20_000;

/// What earlier pages have shown.
#[derive(Debug)]
pub(super) struct Pages {
    /// The most keys of a page. Large values need fewer.
    keys: AtomicU64,
    /// Where the next page of a long range begins, and how many first bytes the keys of the last page had in common.
    next: Mutex<Option<(Bytes, usize)>>,
}

impl Default for Pages {
    fn default() -> Self {
        Self { keys: AtomicU64::new(RANGE_KEYS_MAX.into()), next: Mutex::default() }
    }
}

impl Gateway {
    /// Reads a page of keys. It has fewer than the request allows if their values are large.
    pub(in crate::etcd) async fn page(&self, request: &RangeRequest, terms: Terms) -> RpcResult<RangeReply> {
        let shared = self.pages.next.lock().take_if(|(key, _)| *key == request.span.key).map(|(_, shared)| shared);
        // A full page of a shorter range is also that of the whole range.
        for span in shared.into_iter().flat_map(shorter_prefixes).filter_map(|bytes| request.span.within_prefix(bytes))
        {
            let page = self.fitting_page(&RangeRequest { span, ..request.clone() }, terms).await?;
            if page.more {
                return Ok(self.pages.follow(page));
            }
        }
        let page = self.fitting_page(request, terms).await?;
        Ok(if page.count.0 >= LONG_RANGE_KEYS { self.pages.follow(page) } else { page })
    }

    async fn fitting_page(&self, request: &RangeRequest, terms: Terms) -> RpcResult<RangeReply> {
        let keys = &self.pages.keys;
        loop {
            let allowed = keys.load(Ordering::Relaxed);
            let limit = request.limit.0.min(allowed);
            match self.call("kv/range", &RangeRequest { limit: Int(limit), ..request.clone() }, terms).await {
                Err(error) if is_too_large(&error) && limit > 1 => {
                    keys.fetch_min(limit.div_ceil(PAGE_SHRINK), Ordering::Relaxed);
                }
                page => {
                    if limit == allowed {
                        keys.store((allowed + allowed / 4 + 1).min(RANGE_KEYS_MAX.into()), Ordering::Relaxed);
                    }
                    return page;
                }
            }
        }
    }
}

impl Pages {
    /// Notes a page of a long range.
    fn follow(&self, page: RangeReply) -> RangeReply {
        if let (Some(first), Some(last), Some(next)) = (page.kvs.first(), page.kvs.last(), page.next_key()) {
            let shared = first.key.0.iter().zip(&last.key.0).take_while(|(one, other)| one == other).count();
            *self.next.lock() = Some((next, shared));
        }
        page
    }
}

/// The lengths of the prefixes in which to look for the next page: 1, 2, 4 and so on less than `shared`.
fn shorter_prefixes(shared: usize) -> impl Iterator<Item = usize> {
    (0..usize::BITS).map_while(move |doubled| shared.checked_sub(1 << doubled).filter(|bytes| *bytes > 0))
}
