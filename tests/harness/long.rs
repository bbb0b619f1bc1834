//! Selects between the sizes for every commit and the full ones, which `.ci/run long` runs.

/// True if `HENGE_LONG` is set.
pub fn is_long() -> bool {
    std::env::var_os("HENGE_LONG").is_some()
}

/// `full` if `HENGE_LONG` is set, and otherwise `small`.
pub fn sized<T>(small: T, full: T) -> T {
    if is_long() { full } else { small }
}
