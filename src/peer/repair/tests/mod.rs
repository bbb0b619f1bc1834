//! Tests of replica repair.

mod clock_gaps;
mod corrupt_hints;
mod corruption;
mod exchange;
mod handoff;
mod lost_writes;
mod outages;

use crate::peer::testing::*;

use crate::peer::Peer;
use crate::ring::MemberId;
use crate::vclock::Generation;

fn is_fenced(peer: &Peer, member: MemberId, generation: Generation) -> bool {
    super::clock_gaps::is_fenced(&peer.env.cluster, &peer.replica, member, generation)
}
