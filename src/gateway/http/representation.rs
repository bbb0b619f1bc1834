//! Content types and conversion between HTTP bodies and stored values.

use super::media::{MEDIA_POLICY, implied_type, is_media};
use super::problem::{Kind, Problem};
use super::read::header_value;
use crate::gateway::json::{ValueJson, to_json};
use crate::message::{Body, Manifest, Value};
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, HeaderName, TRANSFER_ENCODING};
use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;

const OPAQUE: &str = "application/octet-stream";
/// Stored content is untrusted: browsers must not execute it in this peer's origin.
const SANDBOX_POLICY: &str = "default-src 'none'; sandbox";
const PATCH_TYPES: [&str; 2] = ["application/merge-patch+json", "application/json"];

/// The value that a PUT stores: a document if the content type is JSON, otherwise bytes with their declared type.
pub(super) fn value_from_body(headers: &HeaderMap, bytes: Bytes) -> Result<Body, Problem> {
    Body::of_type(content_type(headers)?, bytes).map_err(|error| bad_type(format!("Content-Type: {error}")))
}

/// The request's single `Content-Type`; empty if there is none.
pub(super) fn content_type(headers: &HeaderMap) -> Result<&str, Problem> {
    let mut lines = headers.get_all(CONTENT_TYPE).iter();
    match (lines.next(), lines.next()) {
        (None, _) => Ok(""),
        (Some(line), None) => line.to_str().map_err(|_| bad_type("Content-Type is not ASCII".into())),
        _ => Err(bad_type("Content-Type is given more than once".into())),
    }
}

fn bad_type(detail: String) -> Problem {
    Problem::new(Kind::BadHeader, detail).next("send one Content-Type such as image/png, or none for untyped bytes")
}

/// A value as a response.
pub(super) struct Representation {
    pub(super) content_type: HeaderValue,
    pub(super) security_policy: &'static str,
    pub(super) length: u64,
    pub(super) content: Content,
}

/// The data of a [`Representation`].
pub(super) enum Content {
    Inline(Bytes),
    Object(Manifest),
}

impl Representation {
    pub(super) fn of(key: &[u8], value: Value) -> Representation {
        if let Some(manifest) = Manifest::of(&value) {
            let content_type =
                if manifest.content_type.is_empty() { implied_type(key).unwrap_or(OPAQUE) } else { &manifest.content_type };
            return Representation {
                content_type: type_header(content_type),
                security_policy: if is_media(content_type) { MEDIA_POLICY } else { SANDBOX_POLICY },
                length: manifest.length,
                content: Content::Object(manifest),
            };
        }

        let json = HeaderValue::from_static("application/json");
        let (content_type, bytes) = match value {
            Value::Json(text) | Value::Counter(text) => (json, text),
            Value::Set(_) => (json, to_json(&ValueJson::new(&value)).into()),
            Value::Bytes(bytes) => (HeaderValue::from_static(OPAQUE), bytes),
            Value::Typed(typed) => (type_header(typed.content_type()), typed.bytes()),
        };
        Representation {
            content_type,
            security_policy: SANDBOX_POLICY,
            length: bytes.len() as u64,
            content: Content::Inline(bytes),
        }
    }
}

/// A type that an earlier release stored may contain a line break, which a header cannot.
fn type_header(content_type: &str) -> HeaderValue {
    HeaderValue::from_str(content_type).unwrap_or(HeaderValue::from_static(OPAQUE))
}

/// Requires an explicit `Content-Type` from `types`. This prevents cross-site writes, because browsers never send a JSON type
/// across origins without a preflight.
pub(super) fn require_type(headers: &HeaderMap, types: &[&str]) -> Result<(), Problem> {
    let media_type = content_type(headers)?.split(';').next().unwrap_or_default().trim();
    if types.iter().any(|accepted| media_type.eq_ignore_ascii_case(accepted)) {
        return Ok(());
    }

    let actual =
        headers.get(CONTENT_TYPE).map_or("nothing".into(), |actual| format!("{:?}", String::from_utf8_lossy(actual.as_bytes())));
    let problem = Problem::new(Kind::UnsupportedType, format!("the Content-Type is {actual}"));
    Err(problem.next(format!("send Content-Type: {}", types.join(" or "))))
}

/// Requires a merge patch.
pub(super) fn require_patch_type(headers: &HeaderMap) -> Result<(), Problem> {
    require_type(headers, &PATCH_TYPES).map_err(|problem| {
        let (name, value) = accept_patch();
        problem.with(name, value)
    })
}

/// The header that lists the supported patch formats (RFC 5789, section 3.1).
pub(super) fn accept_patch() -> (HeaderName, HeaderValue) {
    (HeaderName::from_static("accept-patch"), header_value(&PATCH_TYPES.join(", ")))
}

/// Rejects partial and encoded bodies: values are written whole, and content codings are not stored.
pub(super) fn require_plain_body(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(CONTENT_RANGE) {
        return Err(Problem::new(Kind::BadHeader, "Content-Range: partial writes are not supported").next("send the whole value"));
    }
    // hyper decodes only `chunked`, and passes on the result of any other coding as if it were the content.
    if let Some(coding) = coding_other_than("chunked", headers, TRANSFER_ENCODING) {
        return Err(Problem::new(Kind::UnsupportedTransferCoding, format!("Transfer-Encoding: {coding} is not supported")));
    }
    if let Some(coding) = coding_other_than("identity", headers, CONTENT_ENCODING) {
        return Err(Problem::new(Kind::UnsupportedType, format!("Content-Encoding: {coding} is not supported"))
            .next("send the value as it is, without Content-Encoding")
            .with(ACCEPT_ENCODING, HeaderValue::from_static("identity")));
    }
    Ok(())
}

/// The first unsupported coding in any line of a list-valued header.
fn coding_other_than(supported: &str, headers: &HeaderMap, name: HeaderName) -> Option<String> {
    let codings = headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let other =
        codings.map(<[u8]>::trim_ascii).find(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(supported.as_bytes()));
    other.map(|coding| String::from_utf8_lossy(coding).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Typed;

    #[test]
    fn a_stored_line_break_never_reaches_a_header() {
        let stored = Typed::from_packed(Bytes::from_static(b"\x07a/b\r\n;cdata")).unwrap();
        let representation = Representation::of(b"key", Value::Typed(stored));
        assert_eq!((representation.content_type.to_str().unwrap(), representation.length), (OPAQUE, 4));
    }
}
