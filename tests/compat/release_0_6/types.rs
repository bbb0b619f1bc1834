//! The shapes of what commit 42ca130c added to the library, outside of `henge::unstable`. Do not adapt them to a change in the
//! library.

use henge::Bytes;
use henge::consensus::ConsensusMessage;
use henge::membership::paxos::Ballot;
use henge::membership::{AdminReply, AdminRequest};
use henge::wire::ExtensionKind;
use std::collections::BTreeMap;

open_enums! {
    AdminRequest { Time, Warnings, JournalTail(u8) }
    AdminReply { Time(u64, bool), Warnings(Vec<String>), JournalTail(Option<Ballot>, BTreeMap<u64, Bytes>) }
    ExtensionKind { BrowseRequest, BrowseReply }
}

// A program cannot name the types of these fields.
const _: fn(ConsensusMessage) -> bool =
    |message| matches!(message, ConsensusMessage::Tentative(_) | ConsensusMessage::Peek(_) | ConsensusMessage::PeekResult(_));
