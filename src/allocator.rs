//! The allocator of the binary.

use std::ffi::{c_int, c_long};
use std::hint::black_box;
use std::time::Duration;

/// A busy leader spends a quarter of its time in the system's allocator, and far less in this one.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long mimalloc keeps free pages for reuse.
const PURGE_DELAY: Duration = Duration::from_secs(1);

/// mimalloc gives a block of this size a page of its own.
const OWN_PAGE_BYTES: usize = 1 << 20;

/// Makes mimalloc ask for memory only as it uses it, unless the environment says otherwise.
///
/// By default, it asks for 128 MiB or more at once, which `ulimit -d` refuses long before the node is full. mimalloc
/// then maps each page by itself, and loses 64 KiB for each, until the node aborts with half of its memory unused.
pub(crate) fn commit_on_demand() {
    /// `mi_option_arena_eager_commit` in `mimalloc.h`.
    const ARENA_EAGER_COMMIT: c_int = 4;

    // SAFETY: this is the signature in `mimalloc.h`. The function takes no pointer, and checks the option.
    #[expect(unsafe_code, reason = "only the environment or this function can change the option")]
    unsafe extern "C" {
        safe fn mi_option_set_default(option: c_int, value: c_long);
    }

    mi_option_set_default(ARENA_EAGER_COMMIT, 0);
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
