//! Internals for the simulator. They may change in any release.

pub use crate::ops::{Backend, Runtime, redis};
