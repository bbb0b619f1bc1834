//! The ways in which an exported line can differ from the stored key.

use crate::message::{Explained, Found, KeySnapshot, Value, VersionStatus};
use crate::vclock::Kind;
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "snake_case")]
pub(super) enum Loss {
    LargeObject,
    Siblings,
    NestedCounter,
    NestedSet,
    MixedExpiry,
    /// Concurrent updates have merged into a value beyond the limits.
    Oversized,
    S3Metadata,
    /// Only in Redis commands.
    Document,
}

impl Loss {
    /// The words that follow a count of keys in the summary.
    pub(super) fn label(self) -> &'static str {
        match self {
            Loss::LargeObject => "omitted for size",
            Loss::Siblings => "with siblings",
            Loss::NestedCounter => "with nested counters",
            Loss::NestedSet => "with nested sets",
            Loss::MixedExpiry => "with mixed expiries",
            Loss::Oversized => "too large to load",
            Loss::S3Metadata => "with S3 metadata",
            Loss::Document => "documents written as strings",
        }
    }

    pub(super) fn consequence(self) -> &'static str {
        match self {
            Loss::LargeObject => "a large object; omitted",
            Loss::Siblings => "has siblings; only the newest was written, unless it has expired",
            Loss::NestedCounter => "a counter inside the document was written as a number",
            Loss::NestedSet => "a set inside the document was written as an array",
            Loss::MixedExpiry => "its parts expire at different times; all were given the longest life",
            Loss::Oversized => "written, but too large for `henge load`",
            Loss::S3Metadata => "written through S3; its ETag and metadata were left out",
            Loss::Document => "a JSON document that is no hash; written as a string",
        }
    }
}

/// True if the response could hide a loss. A read renders a nested counter as an integer and a nested set as an array of strings,
/// and gives only the earliest expiry.
pub(super) fn needs_inspection(found: &Found) -> bool {
    let may_expire_in_parts = found.expiry_ms != 0 && found.dots.len() > 1;
    match &found.value {
        Some(Value::Json(json)) if json.starts_with(b"{") => {
            let mut members = memchr::memmem::find_iter(json, b"\":").map(|at| &json[at + 2..]);
            may_expire_in_parts || members.any(|value| matches!(value, [b'-' | b'0'..=b'9', ..] | [b'[', b'"', ..]))
        }
        Some(Value::Set(_)) => may_expire_in_parts,
        _ => false,
    }
}

/// The losses that only the versions of a key reveal.
pub(super) struct Inspection {
    pub(super) losses: Vec<Loss>,
    /// Set if the parts expire at different times; 0 if some never do.
    pub(super) latest_expiry_ms: Option<u64>,
}

/// What an inspection needs to know of a version.
struct Shown<'a> {
    kind: u8,
    path: &'a [u8],
    expiry_ms: u64,
}

impl Inspection {
    /// `None` if the explanation is incomplete and shows no loss.
    pub(super) fn of(value: &Value, explained: &Explained) -> Option<Inspection> {
        let shown = explained.versions.iter().filter(|it| matches!(it.status, VersionStatus::Shown | VersionStatus::SiblingNewest));
        let shown = Vec::from_iter(shown.map(|it| Shown { kind: it.kind, path: it.path.as_bytes(), expiry_ms: it.expiry_ms }));
        Inspection::of_versions(value, &shown, explained.more == 0)
    }

    /// `None` if the value has no parts.
    pub(super) fn of_snapshot(value: &Value, snapshot: &KeySnapshot) -> Option<Inspection> {
        let parts = snapshot.live().iter().filter(|version| !version.path.is_root());
        let shown = parts.map(|it| Shown { kind: it.kind as u8, path: it.path.as_bytes(), expiry_ms: it.expires_at.to_stored() });
        Inspection::of_versions(value, &Vec::from_iter(shown), true)
    }

    fn of_versions(value: &Value, shown: &[Shown<'_>], has_all: bool) -> Option<Inspection> {
        let is = |version: &Shown<'_>, kind: Kind| version.kind == kind as u8;
        let has_nested = |kind| matches!(value, Value::Json(_)) && shown.iter().any(|version| is(version, kind));

        // The expiry of a counter is a separate version at the same path.
        let expiring = BTreeSet::from_iter(shown.iter().filter(|version| is(version, Kind::Term)).map(|version| version.path));
        let parts = shown.iter().filter(|version| !is(version, Kind::Amount) || !expiring.contains(version.path));
        let expiries: BTreeSet<u64> = parts.map(|version| version.expiry_ms).collect();
        let latest = if expiries.contains(&0) { expiries.first() } else { expiries.last() };
        let latest_expiry_ms = if expiries.len() > 1 { latest.copied() } else { None };

        let mut losses = Vec::new();
        if has_nested(Kind::Amount) {
            losses.push(Loss::NestedCounter);
        }
        if has_nested(Kind::Element) {
            losses.push(Loss::NestedSet);
        }
        if latest_expiry_ms.is_some() {
            losses.push(Loss::MixedExpiry);
        }

        let is_complete = has_all && !expiries.is_empty();
        (is_complete || !losses.is_empty()).then_some(Inspection { losses, latest_expiry_ms })
    }
}
