//! Cargo builds and terminal output, shared by the harnesses.

pub mod build;
pub mod progress;
