//! The shapes of what commit 6627877a added to the library, outside of `henge::unstable`. Do not adapt them to a change in the
//! library.

use henge::auth::{AccessReply, AccessRequest, Action, S3Secret, TokenHash, TokenRecord};
use henge::consensus::ConsensusMessage;
use henge::membership::{AdminReply, AdminRequest};
use henge::storage::Store;
use henge::wire::ExtensionKind;
use std::collections::BTreeMap;

open_enums! {
    AccessRequest { CreateExpiring(TokenRecord, Option<S3Secret>, u64), ListExpiries }
    AccessReply { Expiries(Vec<(TokenHash, u64)>) }
    AdminRequest { Options, BackupCompleted, Counters }
    AdminReply { Options(BTreeMap<String, String>), Recorded }
    ExtensionKind { Forwarding, Rounds, WriteRefusal, Writes }
}

// A program cannot name the types of these fields.
const _: fn(AdminRequest) -> bool = |request| matches!(request, AdminRequest::Activity(_));
const _: fn(AdminReply) -> bool = |reply| matches!(reply, AdminReply::Activity(_) | AdminReply::Counters(_));
const _: fn(ConsensusMessage) -> bool = |message| matches!(message, ConsensusMessage::Propose(_) | ConsensusMessage::Failed(_));

const _: Action<'static> = Action::Supervise;
const _: fn(&mut Store) = Store::audit_installs;
const _: fn(&Store) -> u64 = Store::wrong_installs;
