//! The allocator of the binary.

use std::alloc::{GlobalAlloc, Layout, System};
use std::hint::black_box;
use std::sync::LazyLock;
use std::time::Duration;

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Whether `ulimit` bounds the addresses of the process. It is asked at the first allocation, and allocates nothing.
static HAS_ULIMIT: LazyLock<bool> = LazyLock::new(has_ulimit);

/// How long mimalloc keeps free pages for reuse.
const PURGE_DELAY: Duration = Duration::from_secs(1);

/// mimalloc gives a block of this size a page of its own.
const OWN_PAGE_BYTES: usize = 1 << 20;

/// mimalloc, because a busy leader spends a quarter of its time in the system's allocator, and far less in that one.
///
/// But mimalloc returns only the content of free pages, and keeps their addresses, which `ulimit` goes on counting. A
/// node would abort with a third of its memory unused. So under such a limit, the system's allocator is used.
struct Allocator;

// SAFETY: the choice never changes, so each block returns to the allocator that has made it. Each method passes its own
// requirements on to that allocator.
#[expect(unsafe_code, reason = "an allocator cannot be chosen at run time in any other way")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if *HAS_ULIMIT { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { if *HAS_ULIMIT { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        unsafe {
            if *HAS_ULIMIT { System.realloc(block, layout, bytes) } else { MiMalloc.realloc(block, layout, bytes) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { if *HAS_ULIMIT { System.dealloc(block, layout) } else { MiMalloc.dealloc(block, layout) } }
    }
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
