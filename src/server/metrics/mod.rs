//! Metrics: `requests` records request counts and latencies, and `export` renders all metrics for a scrape.

mod export;
mod requests;
mod steps;

pub(super) use export::{Queues, render};
pub(super) use requests::{LogLimiter, RequestId, RequestMetrics, histogram, slot_key};
pub(super) use steps::StepMetrics;
