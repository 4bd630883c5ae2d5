//! Makes glibc's allocator return large blocks to the system, on a node with little memory.
//!
//! Once a large block has been freed, glibc takes all blocks up to that size from its heaps, and keeps them. Each
//! thread has a heap of its own, so a node with rows of 8 MiB would come to hold twice the memory that it uses.

/// A node with at least this much memory keeps glibc's defaults, because reusing a block is faster than mapping it.
const AMPLE_MEMORY_BYTES: u64 = 2 << 30;

/// If one of these environment variables is set, the thresholds are left unchanged.
const VARIABLES: [&str; 2] = ["MALLOC_MMAP_THRESHOLD_", "GLIBC_TUNABLES"];

/// Fixes the size from which blocks are mapped on their own. It has no effect on a binary with another allocator.
pub(super) fn return_large_blocks(memory: Option<u64>) {
    let is_small = memory.is_some_and(|memory| memory < AMPLE_MEMORY_BYTES);
    let is_tuned = VARIABLES.iter().any(|name| std::env::var_os(name).is_some());
    if is_small && !is_tuned {
        set_thresholds();
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn set_thresholds() {
    use std::ffi::c_int;

    // The parameters of mallopt(3).
    const M_TRIM_THRESHOLD: c_int = -1;
    const M_MMAP_THRESHOLD: c_int = -3;
    /// The chunks of large rows are below this. They are many, and would be slow to map.
    const MAPPED_BYTES_MIN: c_int = 512 << 10;
    /// A heap keeps this much at its end, so that it need not grow and shrink for each of those chunks.
    const KEPT_BYTES_MAX: c_int = 2 << 20;

    // SAFETY: this is the signature in `malloc.h`. The function takes no pointer, and checks its values.
    #[expect(unsafe_code, reason = "only the environment or this function can change the thresholds")]
    unsafe extern "C" {
        safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }

    // It fails only for a value that is out of range.
    mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES_MIN);
    mallopt(M_TRIM_THRESHOLD, KEPT_BYTES_MAX);
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn set_thresholds() {}
