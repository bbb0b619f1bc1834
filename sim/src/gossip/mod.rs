//! Simulates gossip in isolation over a lossy network. Without stores or clients it scales to hundreds of peers.

mod measurements;
mod world;

pub use measurements::{
    DetectionTimes, Disturbance, Experiment, FalsePositives, detection_times, false_positives, idle_bandwidth, print_table,
};
