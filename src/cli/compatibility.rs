//! Keeps data out of a cluster in which an older release, which would misread it, may still run.
//!
//! The cluster cannot be left to refuse it, since the peer that receives a key may itself run that release.

use super::GlobalArgs;
use super::load_input::{Content, Record};
use crate::auth::is_bucket_key;
use crate::client::Admin;
use crate::membership::{AdminReply, AdminRequest, PROTOCOL, PROTOCOL_JOURNAL_TAIL};
use crate::message::expiry_limit::ExpiryLimit;
use crate::message::journal_key::{PROTOCOL_JOURNAL_2, PROTOCOL_SERIAL};
use crate::message::library_key::PROTOCOL_LIBRARIES;
use crate::message::{Body, DatabaseId, Failure, FailureKind, KeySnapshot, PROTOCOL_ATTRIBUTES, Value};
use crate::ops::s3::{Attributes, Configuration, StoredFeature};
use crate::vclock::{KeyType, Outline, Typed};
use futures_util::stream::{FuturesUnordered, StreamExt};

const SORTED_SETS: StoredFeature = StoredFeature { name: "sorted sets", protocol: 6 };
const DATABASES: StoredFeature = StoredFeature { name: "databases other than 0", protocol: 6 };
const FIELD_EXPIRIES: StoredFeature = StoredFeature { name: "TTLs of hash fields", protocol: PROTOCOL_JOURNAL_2 };
const LIBRARIES: StoredFeature = StoredFeature { name: "function libraries", protocol: PROTOCOL_LIBRARIES };

/// The kinds of data that a cluster can hold.
#[derive(Clone, Copy)]
pub(super) struct Compatibility {
    /// The protocol that it requires of its members, or an upper bound if it predates S3. `None` if no peer has reported it.
    protocol: Option<u16>,
}

impl Compatibility {
    pub async fn of_cluster(global: &GlobalArgs) -> Compatibility {
        // Ask all contacts at once, so that a frozen one delays nothing.
        let mut reports = FuturesUnordered::from_iter(global.peer.iter().map(|address| protocol_at(address, global)));
        while let Some(protocol) = reports.next().await {
            if protocol.is_some() {
                return Compatibility { protocol };
            }
        }
        Compatibility { protocol: None }
    }

    pub fn protocol(self) -> Option<u16> {
        self.protocol
    }

    pub fn may_have_attributes(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol >= PROTOCOL_ATTRIBUTES)
    }

    pub fn may_have_serial_databases(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol >= PROTOCOL_SERIAL)
    }

    pub fn may_have_journal_tails(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol >= PROTOCOL_JOURNAL_TAIL)
    }

    pub fn may_have_libraries(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol >= PROTOCOL_LIBRARIES)
    }

    pub fn check_libraries(self) -> Result<(), Failure> {
        self.require(LIBRARIES)
    }

    pub fn check_field_expiries(self) -> Result<(), Failure> {
        self.require(FIELD_EXPIRIES)
    }

    /// Fails unless the cluster can hold all that a backup of format 5 may have.
    pub fn check_libraries_and_field_expiries(self) -> Result<(), Failure> {
        let protocol = LIBRARIES.protocol.max(FIELD_EXPIRIES.protocol);
        self.require(StoredFeature { name: "the backup's function libraries or TTLs of hash fields", protocol })
    }

    pub fn expiry_limit(self) -> ExpiryLimit {
        ExpiryLimit::of_protocol(self.protocol)
    }

    /// Fails if a key of a backup needs a later protocol.
    pub fn check_snapshot(self, key: &[u8], snapshot: &KeySnapshot) -> Result<(), Failure> {
        self.check(key, || new_feature(key, snapshot))
    }

    /// Fails if a record of an export needs a later protocol.
    pub fn check_record(self, Record { key, content, .. }: &Record) -> Result<(), Failure> {
        self.check(key, || match content {
            Content::Body(Body::Typed(typed)) if is_bucket_key(key) => new_bucket_feature(typed),
            Content::Body(Body::Json(json)) => Value::Json(json.clone()).is_sorted_set().then_some(SORTED_SETS),
            _ => None,
        })
    }

    fn check(self, key: &[u8], find_feature: impl FnOnce() -> Option<StoredFeature>) -> Result<(), Failure> {
        if self.protocol >= Some(PROTOCOL) {
            return Ok(());
        }

        let feature = if DatabaseId::of(key).is_default() { find_feature() } else { Some(DATABASES) };
        feature.map_or(Ok(()), |feature| self.require(feature))
    }

    fn require(self, StoredFeature { name, protocol }: StoredFeature) -> Result<(), Failure> {
        let remedy = match self.protocol {
            Some(required) if required >= protocol => return Ok(()),
            Some(_) => "upgrade every peer, run `henge cluster upgrade`, and repeat this command",
            None => "no peer has reported the protocol, so check --peer and repeat this command",
        };
        Err(Failure::new(FailureKind::BadRequest, format!("{name} need a cluster of protocol {protocol}: {remedy}")))
    }
}

async fn protocol_at(address: &str, global: &GlobalArgs) -> Option<u16> {
    let admin = Admin::connect_with(address, &global.connector().ok()?).await.ok()?;
    if admin.protocol() < PROTOCOL_ATTRIBUTES {
        return Some(admin.protocol());
    }

    let AdminReply::Report(report) = admin.request(AdminRequest::Inspect).await.ok()? else { return None };
    Some(report.ring?.config.protocol)
}

fn new_feature(key: &[u8], snapshot: &KeySnapshot) -> Option<StoredFeature> {
    let mut typed = snapshot.live().iter().filter_map(Typed::stored_in);
    if is_bucket_key(key) {
        typed.find_map(|typed| new_bucket_feature(&typed))
    } else if is_sorted_set(snapshot) {
        Some(SORTED_SETS)
    } else {
        typed
            .any(|typed| Attributes::decode(&typed.attributes()).is_some_and(|it| it.was_tagged()))
            .then_some(StoredFeature::OBJECT_TAGS)
    }
}

fn new_bucket_feature(value: &Typed) -> Option<StoredFeature> {
    let configuration: Configuration = serde_json::from_slice(&value.bytes()).ok()?;
    let of_lifecycle = configuration.lifecycle.is_some().then_some(StoredFeature::LIFECYCLE_RULES);
    let of_policy = configuration.policy.and_then(|policy| policy.newest_feature());
    of_policy.into_iter().chain(of_lifecycle).max_by_key(|feature| feature.protocol)
}

fn is_sorted_set(snapshot: &KeySnapshot) -> bool {
    Outline::of_key(snapshot.entry(), 0).is_some_and(|outline| outline.contents.key_type() == KeyType::SortedSet)
}
