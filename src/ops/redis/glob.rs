//! Glob patterns in commands.

use super::response::Response;
pub use crate::message::glob::{Pattern, PatternTooLong};
use crate::ops::Runtime;

/// [`Pattern::filter`] yields after this many steps, which take about a millisecond.
const STEPS_PER_YIELD: usize = 1 << 20;

impl From<PatternTooLong> for Response {
    fn from(error: PatternTooLong) -> Response {
        Response::error(format!("{error}"))
    }
}

impl Pattern {
    /// The items whose names match. Lets other clients run in between.
    pub(super) async fn filter<T>(&self, runtime: &impl Runtime, items: Vec<T>, name: fn(&T) -> &[u8]) -> Vec<T> {
        let mut matching = Vec::new();
        let mut steps = 0;
        for item in items {
            steps += name(&item).len() * self.words();
            if self.matches(name(&item)) {
                matching.push(item);
            }

            if steps >= STEPS_PER_YIELD {
                steps = 0;
                runtime.yield_now().await;
            }
        }
        matching
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::task::{Context, Waker};

    #[test]
    fn a_costly_filter_yields() {
        let pattern = Pattern::new(format!("*{}b", "a".repeat(4_000)).as_bytes()).unwrap();
        let mut filter =
            std::pin::pin!(pattern.filter(&crate::system::SystemRuntime, vec![Bytes::from("a".repeat(4_096)); 10], |key| key));
        assert!(filter.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
}
