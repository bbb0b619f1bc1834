//! Hinted handoff: delivers hints at a rate that their target can sustain (Dynamo, SOSP 2007, §4.6).
//!
//! The store holds the hints ([`Store::next_hint_for`](crate::storage::Store::next_hint_for)). This state machine decides when the
//! next one may be sent to each target, and tracks the acks. A hint is deleted only once its target has stored it durably, never on
//! sending or by age.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod delivery;
#[cfg(test)]
mod tests;

pub use delivery::{Delivery, Handoff};

mod delivery_message;
pub(crate) use delivery_message::delivery_message;
