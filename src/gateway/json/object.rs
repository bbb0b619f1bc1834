//! Large objects as JSON.

use crate::message::Manifest;
use serde_json::json;

/// A checksum with the name of its algorithm, as in the `Henge-Checksum` header.
pub(crate) fn checksum_text(checksum: u64) -> String {
    format!("xxh3={checksum:016x}")
}

/// The description that takes the place of an object's data.
pub(super) fn object_json(manifest: &Manifest) -> serde_json::Value {
    let mut description = json!({ "object": { "id": manifest.id.to_string(), "length": manifest.length } });
    if let Some(checksum) = manifest.data_checksum() {
        description["object"]["checksum"] = json!(checksum_text(checksum));
    }
    if !manifest.content_type.is_empty() {
        description["content_type"] = json!(manifest.content_type);
    }
    description
}
