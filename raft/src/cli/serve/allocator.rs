//! Keeps glibc's allocator from holding much more than a node with little memory uses.
//!
//! Once a large block has been freed, glibc takes all blocks up to that size from its heaps, and keeps them. Each
//! thread has a heap of its own, so a node with rows of 8 MiB would come to hold twice the memory that it uses. And
//! what a burst of small blocks has left free in one heap is of no use to another thread.

use crate::rsm::memory_limit;

/// A node with at least this much memory keeps glibc's defaults, because reusing a block is faster than mapping it.
const AMPLE_MEMORY_BYTES: u64 = 2 << 30;

/// If one of these environment variables is set, the allocator is left as it is.
const VARIABLES: [&str; 2] = ["MALLOC_MMAP_THRESHOLD_", "GLIBC_TUNABLES"];

/// Whether this process may use so much memory that its allocator can trade some for speed.
pub fn has_ample_memory() -> bool {
    little_memory().is_none()
}

fn little_memory() -> Option<u64> {
    memory_limit().filter(|memory| *memory < AMPLE_MEMORY_BYTES)
}

/// Tunes glibc's allocator for the memory of this process. It has no effect on a binary with another allocator.
///
/// This must come before the first thread starts. glibc keeps a heap that it has made for one, and later threads take
/// turns among all heaps.
pub(in crate::cli) fn tune() {
    let is_tuned = VARIABLES.iter().any(|name| std::env::var_os(name).is_some());
    if let Some(memory) = little_memory()
        && !is_tuned
    {
        set_parameters(memory);
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn set_parameters(memory: u64) {
    use std::ffi::c_int;

    // The parameters of mallopt(3).
    const M_TRIM_THRESHOLD: c_int = -1;
    const M_MMAP_THRESHOLD: c_int = -3;
    const M_ARENA_MAX: c_int = -8;
    /// Below this, all threads share one heap. Such a node has at most three for connections, so they rarely contend.
    const SHARED_HEAP_BELOW_BYTES: u64 = 1 << 30;
    /// The chunks of large rows are below this. They are many, and would be slow to map.
    const MAPPED_BYTES_MIN: c_int = 512 << 10;
    /// A heap keeps this much at its end, so that it need not grow and shrink for each of those chunks.
    const KEPT_BYTES_MAX: c_int = 2 << 20;

    // SAFETY: this is the signature in `malloc.h`. The function takes no pointer, and checks its values.
    #[expect(unsafe_code, reason = "only the environment or this function can change the parameters")]
    unsafe extern "C" {
        safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }

    // It fails only for a value that is out of range.
    mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES_MIN);
    mallopt(M_TRIM_THRESHOLD, KEPT_BYTES_MAX);
    if memory < SHARED_HEAP_BELOW_BYTES {
        mallopt(M_ARENA_MAX, 1);
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn set_parameters(_memory: u64) {}
