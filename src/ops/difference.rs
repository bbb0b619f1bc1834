//! The merge patch between two states of a document.
//!
//! A client that has read a document and changed a field sends only that field. The others then keep their own expiries, stay
//! counters and sets, and are not in conflict with the patches of other clients.

use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::{Body, Found, Value};
use crate::vclock::json_text::{self, Members};
use crate::vclock::normalize_json;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The patch that turns what was read into `new`. `None` if only a put can do that, as for siblings or a new `null`.
pub(super) fn difference(found: &Found, new: &Body) -> Option<Bytes> {
    let (Some(Value::Json(old)), Body::Json(new)) = (&found.value, new) else { return None };
    if !found.conflicts.is_empty() || found.hidden > 0 {
        return None;
    }

    // The old text is normalized, so equal values then have equal texts. That also bounds the depth of the recursion.
    let new = normalize_json(new).ok()?;
    let patch = between(&json_text::members(old)?, &json_text::members(&new)?)?;
    (patch.len() <= DOCUMENT_BYTES_MAX).then(|| patch.into())
}

fn between(old: &Members<'_>, new: &Members<'_>) -> Option<Vec<u8>> {
    let mut patch: BTreeMap<&str, Vec<u8>> = BTreeMap::new();
    for name in old.keys().filter(|name| !new.contains_key(*name)) {
        patch.insert(name, "null".into());
    }

    for (name, value) in new {
        let member = match (old.get(name).copied(), *value) {
            (Some(before), after) if before == after => continue,
            (_, "null") => return None,
            // The array may be a set, into which a patch cannot write.
            (Some(before), after) if before.starts_with('[') && after.starts_with('{') => return None,
            (before, after) if after.starts_with('{') => {
                let before = before.and_then(|before| json_text::members(before.as_bytes())).unwrap_or_default();
                between(&before, &json_text::members(after.as_bytes())?)?
            }
            (_, after) => after.into(),
        };
        patch.insert(name, member);
    }
    Some(json_text::object(patch))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::testing::found;
    use crate::vclock::array::merge;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};
    use serde_json::json;

    fn patch(old: &str, new: &str) -> Option<Bytes> {
        let read = Found { value: Some(Value::Json(old.to_string().into())), ..found("", 0) };
        difference(&read, &Body::Json(new.to_string().into()))
    }

    fn object(rng: &mut ChaCha8Rng, depth: u32) -> serde_json::Value {
        let member = |name: &str| {
            let value = match rng.random_range(0..if depth < 2 { 7 } else { 5 }) {
                0 | 1 => return None,
                2 => json!(1),
                3 => json!("x"),
                4 => json!([null]),
                _ => object(rng, depth + 1),
            };
            Some((name.to_string(), value))
        };
        ["a", "b", "c"].into_iter().filter_map(member).collect()
    }

    #[test]
    fn only_changed_fields_are_sent() {
        assert_eq!(
            patch(r#"{"a":1,"b":{"c":null,"d":2},"e":3}"#, r#"{ "b": {"d": 5, "c": null}, "a": 1 }"#).unwrap(),
            r#"{"b":{"d":5},"e":null}"#
        );
        assert_eq!(patch(r#"{"a":1}"#, r#"{"a":null}"#), None);
        assert_eq!(patch(r#"{"a":1}"#, "[1]"), None);
    }

    #[test]
    fn the_patch_turns_the_old_document_into_the_new() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut patched = 0;
        for _ in 0..2_000 {
            let [old, new] = [(); 2].map(|()| object(&mut rng, 0).to_string());
            if let Some(patch) = patch(&old, &new) {
                assert_eq!(merge(old.as_bytes(), &patch).unwrap(), new.as_bytes(), "{old} with {patch:?}");
                patched += 1;
            }
        }
        assert!(patched > 1_000, "{patched}");
    }
}
