//! Limits of the change feed.

/// The most events in a page, and the most keys in a request's `refresh`.
pub(crate) const CHANGES_PAGE_KEYS_MAX: usize = 1_000;
/// The most bytes of keys that a request refreshes. A comparison also stops after the partition at which it has announced that many.
pub(crate) const CHANGES_KEY_BYTES_MAX: usize = 128 << 10;
/// The default wait for a change (milliseconds). It is below the idle timeouts of common proxies.
pub(crate) const CHANGES_WAIT_MS: u32 = 30_000;
/// The longest wait for a change (milliseconds).
pub(crate) const CHANGES_WAIT_MS_MAX: u32 = 60_000;
/// Maximum cursor size (bytes). It has room for all keys in one partition's change log, and fits a request's frame.
pub(crate) const CURSOR_BYTES_MAX: usize = 3 << 19;
