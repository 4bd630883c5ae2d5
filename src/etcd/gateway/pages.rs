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
    next: Mutex<Option<NextPage>>,
}

/// Where the next page of a long range is expected.
#[derive(Debug)]
struct NextPage {
    first_key: Bytes,
    /// The length of the prefix that all keys of the page before had in common.
    shared_bytes: usize,
}

impl Default for Pages {
    fn default() -> Self {
        Self { keys: AtomicU64::new(RANGE_KEYS_MAX.into()), next: Mutex::default() }
    }
}

impl Gateway {
    /// Reads a page of keys. It has fewer than the request allows if their values are large.
    ///
    /// A request that continues a long range is first tried with an earlier end, so that etcd counts fewer keys. After
    /// a page from `user/1200` to `user/1299`, it tries only the keys that begin with `user/1`, then with `user/`, then
    /// with `use`, and at last the whole range.
    pub(in crate::etcd) async fn page(&self, request: &RangeRequest, terms: Terms) -> RpcResult<RangeReply> {
        let expected = self.pages.next.lock().take_if(|next| next.first_key == request.span.key);
        // The next keys probably share a prefix almost as long as the last ones did. Shorter and shorter prefixes are
        // tried until one fills a page, which is then also the page of the whole range.
        if let Some(NextPage { shared_bytes, .. }) = expected {
            for prefix_bytes in shorter_prefixes(shared_bytes) {
                // The span now ends with the keys that share this many bytes with its start. `None` if that is no
                // earlier than its own end.
                let Some(span) = request.span.within_prefix(prefix_bytes) else { continue };
                let page = self.fitting_page(&RangeRequest { span, ..request.clone() }, terms).await?;
                if page.more {
                    self.pages.expect_after(&page);
                    return Ok(page);
                }
            }
        }
        let page = self.fitting_page(request, terms).await?;
        // `count` is the number of keys in the whole range, not in this page.
        if page.count.0 >= LONG_RANGE_KEYS {
            self.pages.expect_after(&page);
        }
        Ok(page)
    }

    /// Reads a page, with fewer and fewer keys until its reply is small enough. The limit is remembered in `pages.keys`
    /// for later requests.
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
                    // If the remembered limit applied to this request, the next one may ask for a quarter more keys.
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
    /// Remembers where a long range continues after this page, if it does, and the length of the prefix that the keys
    /// of this page share. `Gateway::page` guesses from that length where the next page ends.
    fn expect_after(&self, page: &RangeReply) {
        if let Some(first) = page.kvs.first()
            && let Some(last) = page.kvs.last()
            && let Some(first_key) = page.next_key()
        {
            let shared_bytes = first.key.0.iter().zip(&last.key.0).take_while(|(one, other)| one == other).count();
            *self.next.lock() = Some(NextPage { first_key, shared_bytes });
        }
    }
}

/// The lengths of the prefixes in which to look for the next page: 1, 2, 4 and so on less than `shared`. For 10, they
/// are 9, 8, 6 and 2.
fn shorter_prefixes(shared: usize) -> impl Iterator<Item = usize> {
    (0..usize::BITS).map_while(move |doubled| shared.checked_sub(1 << doubled).filter(|bytes| *bytes > 0))
}
