//! The shapes of what commit 04bad0d4 added to the library, outside of `henge::unstable`. Do not adapt them to a change in the
//! library.

use henge::auth::{Action, Rights};
use henge::message::{Mutation, ObjectId};
use henge::peer::Peer;
use henge::wire::ExtensionKind;
use std::num::NonZeroU64;

open_enums! {
    ExtensionKind { Folders, Retired, Channels }
    Mutation { Evict }
}

const _: [Action<'static>; 3] = [Action::Subscribe(b"news:"), Action::Publish(b"news:today"), Action::Unlimited(Rights::Write)];
const _: fn(&Peer) -> Option<u16> = Peer::cluster_protocol;
const _: fn(&Peer) -> Option<u64> = Peer::evicted_keys;
const _: fn(&Peer) -> Option<u64> = Peer::hybrid_ms;
const _: fn(&Peer) -> Option<u64> = Peer::trusted_wall_ms;
const _: fn(&Peer) -> bool = Peer::may_spread_chunks;
const _: fn(&mut Peer, u64) = Peer::report_pending_chunks;
const _: fn(&mut Peer, Option<NonZeroU64>) = Peer::set_repair_rate;
const _: fn(&mut Peer, &henge::Bytes, ObjectId) = Peer::watch_manifest;
