//! Internals for the simulator. They may change in any release.

pub use crate::ops::{Backend, Runtime, redis};
pub use crate::peer::interface::{Call, Effect, Event, PeerMessage, Response};
