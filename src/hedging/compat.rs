//! Deprecated aliases of renamed items.

use super::{Budget, Latency};

impl Latency {
    #[doc(hidden)]
    #[deprecated = "renamed to `record`"]
    pub fn note(&mut self, ms: u64) {
        self.record(ms);
    }
}

impl Budget {
    #[doc(hidden)]
    #[deprecated = "renamed to `deposit`"]
    pub fn earn(&mut self) {
        self.deposit();
    }
}
