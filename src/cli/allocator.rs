//! Keeps the allocator from holding more free memory than a small `--memory` leaves for it.

use crate::limits::SMALL_MEMORY_BYTES;
use crate::server::disable_huge_pages;

/// Below this limit, the headroom does not cover any pages that the allocator keeps after they have been freed (bytes).
const TINY_MEMORY_BYTES: usize = 256 << 20;

/// Shortens the time for which the allocator keeps free pages, and turns huge pages off, unless the peer has room for both.
///
/// With the default of a second, a burst of large values leaves 30 MiB or more resident beside the buffers in use. With no delay, a
/// download takes new pages for each of its chunks. Huge pages that are partly used keep some 25 MiB resident.
pub(super) fn fit_allocator(memory_bytes: usize) {
    if memory_bytes >= SMALL_MEMORY_BYTES {
        return;
    }

    disable_huge_pages();
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        let delay_ms = if memory_bytes < TINY_MEMORY_BYTES { 0 } else { 10 };
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, delay_ms);
    }
}
