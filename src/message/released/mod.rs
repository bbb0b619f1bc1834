//! Translates between the core's types and the forms that released clients know.
//!
//! Those forms cannot grow, so several of their fields carry a second meaning. Only this directory knows of that.

mod apply;
mod failure;
mod part;
mod reply;
mod request;
mod transaction;
mod ttl;

pub(crate) use failure::PROTOCOL_DISMISSAL;
pub(super) use request::patch_of;
