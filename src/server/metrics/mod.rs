//! Metrics: `requests` records request counts and latencies, and `export` renders all metrics for a scrape.

mod export;
mod requests;

pub(super) use export::{Queues, resident_bytes, text};
pub(super) use requests::{RequestId, Timing, histogram, place_of};
