//! Keeps the speed of `cargo quick`'s build from being taken for that of henge.

use super::output;

/// Only .cargo/rustc-wrapper sets this cfg. `debug_assertions` would not do, since the dev profile has them and is optimized.
pub(super) fn warn_if_unoptimized() {
    if cfg!(henge_unoptimized) {
        output::eprint_line(
            "warning: this build is unoptimized and slow; for real use and benchmarks, run `cargo build --release`",
        );
    }
}
