//! Keeps data out of a cluster in which an older release, which would misread it, may still run.
//!
//! The cluster cannot be left to refuse it, since the peer that receives a key may itself run that release.

use super::GlobalArgs;
use super::load_input::{Content, Record};
use crate::auth::is_bucket_key;
use crate::client::Admin;
use crate::membership::{AdminReply, AdminRequest};
use crate::message::journal_key::PROTOCOL_SERIAL;
use crate::message::{Body, DatabaseId, Failure, FailureKind, KeySnapshot, PROTOCOL_ATTRIBUTES, Value};
use crate::ops::s3::{Attributes, Configuration};
use crate::vclock::{KeyType, Outline, Typed};
use futures_util::stream::{FuturesUnordered, StreamExt};

/// The protocol that introduced all of these features.
const PROTOCOL: u16 = 6;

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

    pub fn may_have_attributes(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol >= PROTOCOL_ATTRIBUTES)
    }

    pub fn may_have_serial_databases(self) -> bool {
        self.protocol.is_none_or(|protocol| protocol >= PROTOCOL_SERIAL)
    }

    /// Fails if a key of a backup needs a later protocol.
    pub fn check_snapshot(self, key: &[u8], snapshot: &KeySnapshot) -> Result<(), Failure> {
        self.check(key, || new_feature(key, snapshot))
    }

    /// Fails if a record of an export needs a later protocol.
    pub fn check_record(self, Record { key, content, .. }: &Record) -> Result<(), Failure> {
        self.check(key, || match content {
            Content::Body(Body::Typed(typed)) if is_bucket_key(key) => new_bucket_feature(typed),
            Content::Body(Body::Json(json)) => Value::Json(json.clone()).is_sorted_set().then_some("sorted sets"),
            _ => None,
        })
    }

    fn check(self, key: &[u8], find_feature: impl FnOnce() -> Option<&'static str>) -> Result<(), Failure> {
        let remedy = match self.protocol {
            Some(PROTOCOL..) => return Ok(()),
            Some(_) => "upgrade every peer, run `henge cluster upgrade`, and repeat this command",
            None => "no peer has reported the protocol, so check --peer and repeat this command",
        };

        let feature = if DatabaseId::of(key).is_default() { find_feature() } else { Some("databases other than 0") };
        let Some(feature) = feature else { return Ok(()) };
        Err(Failure::new(FailureKind::BadRequest, format!("{feature} need a cluster of protocol {PROTOCOL}: {remedy}")))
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

fn new_feature(key: &[u8], snapshot: &KeySnapshot) -> Option<&'static str> {
    let mut typed = snapshot.live().iter().filter_map(Typed::stored_in);
    if is_bucket_key(key) {
        typed.find_map(|typed| new_bucket_feature(&typed))
    } else if is_sorted_set(snapshot) {
        Some("sorted sets")
    } else {
        typed.any(|typed| Attributes::decode(&typed.attributes()).is_some_and(|it| it.was_tagged())).then_some("object tags")
    }
}

fn new_bucket_feature(value: &Typed) -> Option<&'static str> {
    let configuration: Configuration = serde_json::from_slice(&value.bytes()).ok()?;
    if configuration.lifecycle.is_some() {
        Some("lifecycle rules")
    } else {
        configuration.policy.is_some_and(|policy| !policy.listable.is_empty()).then_some("policy conditions")
    }
}

fn is_sorted_set(snapshot: &KeySnapshot) -> bool {
    Outline::of_key(snapshot.entry(), 0).is_some_and(|outline| outline.contents.key_type() == KeyType::SortedSet)
}
