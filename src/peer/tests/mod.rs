//! Tests that span the subsystems of a peer.

mod batches;
mod bulk;
mod drain;
mod feeds;
mod heartbeats;
mod loading;
mod pauses;
mod uptime;

use crate::peer::testing::*;
