//! Simulates gossip in isolation over a lossy network. Without stores or clients it scales to hundreds of peers.

mod measurements;
mod world;

pub use measurements::{Deaths, Extent, FalseDeaths, Trouble, false_deaths, print_table, quiet_bytes, true_deaths};
