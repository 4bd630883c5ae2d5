//! The allocator of the binary.

use std::alloc::{GlobalAlloc, Layout, System};
use std::hint::black_box;
use std::sync::atomic::{AtomicIsize, AtomicU8, Ordering};
use std::time::Duration;

use mimalloc::MiMalloc;
use traitwire_raft::cli::has_ample_memory;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// One of the four constants below. It is settled by the first allocation, which comes before any second thread.
static CHOICE: AtomicU8 = AtomicU8::new(OPEN);

const OPEN: u8 = 0;
const CHOOSING: u8 = 1;
const SYSTEM: u8 = 2;
const MIMALLOC: u8 = 3;

/// The blocks that choosing has taken from the system's allocator, and has not freed.
static BLOCKS_OF_CHOOSING: AtomicIsize = AtomicIsize::new(0);

/// How long mimalloc keeps free pages for reuse.
const PURGE_DELAY: Duration = Duration::from_secs(1);

/// mimalloc gives a block of this size a page of its own.
const OWN_PAGE_BYTES: usize = 1 << 20;

/// mimalloc, because a busy leader spends a quarter of its time in the system's allocator, and far less in that one.
///
/// But it needs room to spare. Under a burst it holds 120 MiB more than glibc, which a small node does not have. And it
/// keeps the addresses of free pages, which `ulimit` goes on counting. In those cases the system's allocator is used.
struct Allocator;

// SAFETY: the choice never changes, and mimalloc is only chosen while no block of the system's allocator is left. So
// each block returns to the allocator that has made it. Each method passes its own requirements on to that allocator.
#[expect(unsafe_code, reason = "an allocator cannot be chosen at run time in any other way")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if uses_mimalloc(1) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { if uses_mimalloc(1) { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        unsafe {
            if uses_mimalloc(0) { MiMalloc.realloc(block, layout, bytes) } else { System.realloc(block, layout, bytes) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { if uses_mimalloc(-1) { MiMalloc.dealloc(block, layout) } else { System.dealloc(block, layout) } }
    }
}

/// Whether mimalloc serves a request that changes the number of blocks by `more_blocks`.
#[inline]
fn uses_mimalloc(more_blocks: isize) -> bool {
    let choice = CHOICE.load(Ordering::Relaxed);
    choice == MIMALLOC || (choice != SYSTEM && choose(more_blocks))
}

/// Reading the limits allocates, and so calls this function again.
#[cold]
fn choose(more_blocks: isize) -> bool {
    if CHOICE.swap(CHOOSING, Ordering::Relaxed) == CHOOSING {
        BLOCKS_OF_CHOOSING.fetch_add(more_blocks, Ordering::Relaxed);
        return false;
    }
    let is_mimalloc = has_room_for_mimalloc() && BLOCKS_OF_CHOOSING.load(Ordering::Relaxed) == 0;
    CHOICE.store(if is_mimalloc { MIMALLOC } else { SYSTEM }, Ordering::Relaxed);
    is_mimalloc
}

fn has_room_for_mimalloc() -> bool {
    !has_ulimit() && has_ample_memory()
}

#[cfg(target_os = "linux")]
fn has_ulimit() -> bool {
    use rustix::process::{Resource, getrlimit};

    [Resource::Data, Resource::As].into_iter().any(|resource| getrlimit(resource).current.is_some())
}

/// Only on Linux does a node derive its limits from its memory.
#[cfg(not(target_os = "linux"))]
fn has_ulimit() -> bool {
    false
}

/// Returns free memory to the system while the process is idle.
///
/// mimalloc has no thread of its own, and looks for expired pages only when it gives up another page. An idle node
/// never does, and would keep whatever its last snapshot or deletion has freed. `mi_collect` would need `unsafe`.
pub(crate) async fn keep_purging() {
    loop {
        tokio::time::sleep(PURGE_DELAY).await;
        // Freeing this block gives up a page. `black_box` keeps the compiler from removing the allocation.
        drop(black_box(Vec::<u8>::with_capacity(OWN_PAGE_BYTES)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choosing_leaves_no_block_that_would_rule_out_mimalloc() {
        assert_eq!(BLOCKS_OF_CHOOSING.load(Ordering::Relaxed), 0);
        assert_eq!(uses_mimalloc(0), has_room_for_mimalloc());
    }
}
