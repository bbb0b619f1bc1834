//! Keeps data out of a cluster in which an older release, which would misread it, may still run.
//!
//! The cluster cannot be left to refuse it, since the peer that receives a key may itself run that release.

use crate::auth::is_bucket_key;
use crate::message::{DatabaseId, Failure, FailureKind, KeySnapshot};
use crate::ops::s3::{Attributes, Configuration};
use crate::vclock::sorted::Score;
use crate::vclock::version::Version;
use crate::vclock::{Kind, Typed};

/// The protocol that introduced all of these features.
const PROTOCOL: u16 = 6;

/// Fails if the key needs a later protocol than the cluster requires.
pub(super) fn check(key: &[u8], snapshot: &KeySnapshot, cluster_protocol: u16) -> Result<(), Failure> {
    if cluster_protocol < PROTOCOL
        && let Some(feature) = new_feature(key, snapshot)
    {
        let remedy = "upgrade every peer, run `henge cluster upgrade`, and restore again";
        return Err(Failure::new(FailureKind::BadRequest, format!("{feature} need a cluster of protocol {PROTOCOL}: {remedy}")));
    }
    Ok(())
}

fn new_feature(key: &[u8], snapshot: &KeySnapshot) -> Option<&'static str> {
    let mut typed = snapshot.live().iter().filter_map(Typed::stored_in);
    if !DatabaseId::of(key).is_default() {
        Some("databases other than 0")
    } else if is_bucket_key(key) {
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
    let is_score = |member: &Version| {
        member.kind == Kind::Scalar && member.path.segments().count() == 1 && Score::from_json(&member.value).is_some()
    };
    let mut members = snapshot.live().iter().filter(|version| !version.path.is_root() && version.kind != Kind::Term).peekable();
    members.peek().is_some() && members.all(is_score)
}
