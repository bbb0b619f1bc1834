//! The shapes of the types that commit 0969e6e added to the client's interface. Do not adapt them to a change in the library.
//! `../client_program.rs` pins the older ones.

use henge::auth::{AccessReply, AccessRequest, Grant, Rights, SecurityReport, TlsReport, TokenHash, TokenRecord, Validity};
use henge::client::{Admin, Client, ClientError, ClientTls, Connector, Options, TlsError, Token, TokenError};
use henge::membership::{
    AdminReply, AdminRequest, Command, Consent, MemberReport, PartitionUsage, Phase, Progress, Proposal, Resources, RingConfig,
    RingReport, Snapshot, Transition,
};
use henge::message::*;
use henge::object::ObjectUsage;
use henge::ring::{Change, Founder, MemberId};
use henge::wire::SecretError;
use henge::{Bytes, CausalContext, Committed, Db, Error, Scan, Siblings, Swapped, Uploaded, ValueReader, Versioned};
use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::hash::Hash;

structs! {
    Grant { rights: Rights, prefixes: Vec<Bytes> }
    TokenRecord { name: String, hash: TokenHash, grant: Grant, created_ms: u64 }
    Validity { not_before: i64, not_after: i64 }
    Proposal { epoch: u64, command: Command, consent: Consent }
    Consent { fewer_replicas: bool, data_loss: bool }
    Snapshot { formed: Change, config: RingConfig }
    Resources { memory_free: u64, disk_free: Option<u64> }
    PartitionUsage { partition: u16, keys: u64, disk_bytes: u64, memory_bytes: u64, is_complete: bool }
    Progress { done: u32, total: u32, has_clients: bool }
    ReplicaDiagnostics { context_intervals: u32, owed: Vec<MemberId> }
}

enums! {
    Rights { Read, Write, Admin }
    Phase { Announce, Prepare, DualWrite, Copy, Switch, Release, Drain }
}

open_structs! {
    Committed { etag: ETag, fencing_token: u64 }
    Siblings<u8> { values: Vec<u8>, context: CausalContext }
    Swapped<u8> { value: u8, etag: ETag, fencing_token: u64 }
    Versioned<u8> { value: u8, etag: ETag }
    Uploaded { length: u64, checksum: u64, etag: Option<ETag>, fencing_token: u64 }
    Connector { options: Options, token: Option<Token>, tls: Option<ClientTls> }
    Transaction { operations: Vec<KeyOperation>, deadline_ms: u32 }
    KeyOperation {
        key: Bytes, path: String, conditions: Vec<Condition>, mutation: Option<Mutation>, wants_value: bool, last_writer_wins: bool
    }
    TransactionOutcome { results: Vec<KeyResult>, failed_condition: Option<u32>, fencing_token: u64 }
    KeyResult {
        previous_etag: Option<ETag>, previous: Option<Found>, etag: Option<ETag>, receipt: Option<Receipt>, number: Option<i64>
    }
    Manifest { id: ObjectId, length: u64, chunk_bytes: u32, stripe_chunks: u32, checksum: u64, content_type: String }
    ObjectUsage { objects: u64, stored_bytes: u64, uploading_bytes: u64, pending_bytes: u64, reclaimed_bytes: u64 }
    SecurityReport { tls: Option<TlsReport>, open_listeners: Vec<String>, tokens: u32 }
    TlsReport { is_required: bool, certificate: Validity, ca: Validity }
    RingReport {
        me: Founder, ring: Option<Snapshot>, members: Vec<MemberReport>, resources: Resources, partitions: Vec<PartitionUsage>
    }
    MemberReport { member: Founder, is_live: bool, protocol: Option<u16>, is_awaited: bool, progress: Progress }
    RingConfig { epoch: u64, protocol: u16, members: Vec<Founder>, transition: Option<Transition>, evicted: BTreeSet<MemberId> }
    Transition { phase: Phase, target: Vec<Founder>, is_rollback: bool }
}

open_enums! {
    Error {
        Connect(ClientError), Secret(SecretError), Token(TokenError), Tls(TlsError), Request(Failure), Json(serde_json::Error),
        Protocol(String), Source(std::io::Error)
    }
    Condition {
        Absent, Present, Matches(Vec<ETag>), NoneMatches(Vec<ETag>), Equals(Bytes), Differs(Bytes), NotASet, NotACounter,
        ExpiresBefore(Expiry), ExpiresAfter(Expiry), Persistent, NoObjectAbove(u64), LacksObject(ObjectId), DigestDiffers(u128),
        HasType(ValueType)
    }
    Mutation {
        Put(Body, Expiry), Delete(String), Set(String, Bytes, Expiry), Merge(Bytes, Expiry), Expire(Expiry), Append(Bytes), Add(i64),
        PutWithContext(Body, Expiry, Bytes), Restore(Bytes, RestoreMode), Elements(String, Vec<Bytes>, Vec<Bytes>, Expiry),
        AddToField(String, i64)
    }
    Expiry { Never, After(u64), At(u64), Keep }
    ValueType { String, Set, Map }
    RestoreMode { Keep, Replace, Add }
    Restored { Created, Replaced, Unchanged, Conflict, Expired }
    AccessRequest { Report, List, Create(TokenRecord), Revoke(String) }
    AccessReply { Report(SecurityReport), Tokens(Vec<TokenRecord>), NotFound, Refused(String) }
    AdminRequest { Inspect, Propose(Proposal), Exchange(Option<Snapshot>) }
    AdminReply { Report(Box<RingReport>), Snapshot(Option<Snapshot>), Committed(u64), Conflict, Refused(String), Unknown(String) }
    Command { Reshape(Vec<Founder>), Remove(BTreeSet<MemberId>), Cancel, Recover(BTreeSet<MemberId>), Upgrade(u16) }
}

const _: fn(Vec<String>, Vec<String>) -> AccessReply = |stored, pending| AccessReply::Changed { stored, pending };
const _: fn(&Value) -> Option<Manifest> = Manifest::of;
const _: fn(&[u8]) -> Option<Manifest> = Manifest::decode;
const _: fn(&Manifest) -> Typed = Manifest::to_typed;
const _: fn(&Manifest, u64) -> Bytes = Manifest::chunk_key;
const _: fn(ObjectId) -> Bytes = ObjectId::record_key;
const _: fn(&Found) -> Vec<Manifest> = |found| found.manifests().collect();
const _: fn(&Failure) -> bool = Failure::is_permission_denied;
const _: () = assert!(TTL_ABSOLUTE == 1 << 63);

traits! {
    [Clone + Debug + Send + Sync + 'static] Db, Connector, ClientTls, Token;
    [Send + Sync + 'static] Admin, Client, Scan;
    [Debug + Send + Unpin + tokio::io::AsyncBufRead + 'static] ValueReader;
    [std::error::Error + Send + Sync + 'static] Error, TlsError, TokenError, ParseETagError;
    [From<ClientError> + From<Failure> + From<SecretError> + From<TlsError> + From<TokenError> + From<serde_json::Error>] Error;
    [Copy + Ord + Hash + Debug + Display] ETag, ObjectId;
    [Copy + Eq + Debug] Committed, Uploaded, Expiry, ValueType, RestoreMode, Restored;
    [Clone + Eq + Debug] CausalContext, Siblings<u8>, Swapped<u8>, Versioned<u8>, Condition, Mutation, Manifest;
    [Clone + PartialEq + Debug + serde::Serialize + serde::de::DeserializeOwned] ETag, Transaction, TransactionOutcome;
}
