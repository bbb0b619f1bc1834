//! Internals for the simulator. They may change in any release.

pub use crate::message::heartbeat::{Faults, Heartbeat};
pub use crate::message::lock::{Acquire, Grant, LockId, LockMessage, LockMode, LockName, LockRequest, LockedCall};
pub use crate::ops::patch::{Patch, PatchError};
pub use crate::ops::{
    Backend, BriefReply, Change, Guard, Lookup, Page, Read, Runtime, Scan, ScanError, Swap, ValueReads, Verdict, Write,
    WriteOptions, Written, redis,
};
pub use crate::peer::interface::{Call, Effect, Event, PeerMessage, Response};
