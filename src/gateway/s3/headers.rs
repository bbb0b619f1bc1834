//! The headers that several operations share: metadata, conditions and checksums.

use super::request::{Request, invalid, unsupported};
use super::response::set_header;
use super::signature::unix_ms;
use super::tags::take_tags;
use super::xml::Xml;
use crate::ops::s3::{Algorithm, Checksum, ChecksumKind, Code, Configuration, Error, Expected, Headers, Metadata, Preconditions};
use axum::response::Response;
use std::collections::BTreeMap;

const KINDS: [(&str, ChecksumKind); 2] = [("FULL_OBJECT", ChecksumKind::FullObject), ("COMPOSITE", ChecksumKind::Composite)];

/// Takes the stored headers and the tags of a new object.
pub(super) fn take_metadata(request: &mut Request, bucket: &Configuration) -> Result<Metadata, Error> {
    Ok(Metadata { headers: take_stored(request, bucket)?, tags: take_tags(request)? })
}

/// Fails if an object asks to be private although its bucket's ACL would publish it.
pub(super) fn check_object_acl(request: &Request, bucket: &Configuration) -> Result<(), Error> {
    // A policy overrides an object's ACL on Amazon S3 too, but a bucket's ACL does not.
    if bucket.is_public && has_acl(request, "private") {
        return Err(unsupported("a private object in a bucket with the ACL public-read"));
    }
    Ok(())
}

/// True if the request has this canned ACL.
pub(super) fn has_acl(request: &Request, acl: &str) -> bool {
    request.headers.get_all("x-amz-acl").iter().any(|value| value.as_bytes().eq_ignore_ascii_case(acl.as_bytes()))
}

/// Takes the headers that are stored with a new object, and checks its ACL.
pub(super) fn take_stored(request: &mut Request, bucket: &Configuration) -> Result<Headers, Error> {
    check_object_acl(request, bucket)?;

    let names: Vec<String> = request.headers.keys().map(|name| name.to_string()).filter(|name| Headers::is_stored(name)).collect();
    let mut stored = BTreeMap::new();
    for name in names {
        let mut value = request.take_bytes(&name).unwrap_or_default();
        // That coding belongs to the request, not to the object.
        if name == "content-encoding" {
            let codings =
                value.split(|byte| *byte == b',').filter(|coding| !coding.trim_ascii().eq_ignore_ascii_case(b"aws-chunked"));
            value = codings.collect::<Vec<_>>().join(&b',').trim_ascii().to_vec();
        }
        if !value.is_empty() || name.starts_with(Headers::METADATA_PREFIX) {
            stored.insert(name, value.into());
        }
    }
    Headers::new(stored)
}

/// Takes the condition of a write.
pub(super) fn take_expected(request: &mut Request) -> Result<Expected, Error> {
    match (request.take_header("if-match"), request.take_header("if-none-match").as_deref()) {
        (None, None) => Ok(Expected::Anything),
        (Some(tags), None) => Ok(Expected::Matching(tags)),
        (None, Some("*")) => Ok(Expected::Absent),
        (None, Some(_)) => Err(unsupported("If-None-Match with a value other than *")),
        (Some(_), Some(_)) => Err(unsupported("If-Match together with If-None-Match")),
    }
}

/// Takes the conditions of a read, whose headers start with `prefix`.
pub(super) fn take_preconditions(request: &mut Request, prefix: &str) -> Result<Preconditions, Error> {
    let mut take = |name: &str| request.take_header(&format!("{prefix}{name}"));
    let seconds = |text: String| match httpdate::parse_http_date(&text.replace("+0000", "GMT").replace("-0000", "GMT")) {
        Ok(time) => Ok(unix_ms(time) / 1_000),
        Err(_) => Err(invalid("date in a condition", &text)),
    };

    Ok(Preconditions {
        if_match: take("if-match"),
        if_none_match: take("if-none-match"),
        // Without this condition the result is merely longer.
        if_modified_since: take("if-modified-since").and_then(|text| seconds(text).ok()),
        if_unmodified_since: take("if-unmodified-since").map(seconds).transpose()?,
    })
}

pub(super) fn checksum_header(algorithm: Algorithm) -> String {
    format!("x-amz-checksum-{}", algorithm.name().to_ascii_lowercase())
}

pub(super) fn take_checksum(request: &mut Request) -> Result<Option<Checksum>, Error> {
    let mut found = None;
    for algorithm in Algorithm::ALL {
        let name = checksum_header(algorithm);
        let Some(text) = request.take_header(&name) else { continue };
        let checksum =
            Checksum::parse(algorithm, &text).ok_or_else(|| Code::InvalidRequest.because(invalid(&name, &text).message))?;
        if found.replace(checksum).is_some() {
            return Err(Code::InvalidRequest.because("a request may have only one checksum"));
        }
    }
    Ok(found)
}

pub(super) fn take_algorithm(request: &mut Request) -> Result<Option<Algorithm>, Error> {
    let [name, sdk_name] = ["x-amz-checksum-algorithm", "x-amz-sdk-checksum-algorithm"].map(|header| request.take_header(header));
    name.or(sdk_name)
        .map(|name| Algorithm::named(&name).ok_or_else(|| unsupported(format_args!("the checksum {name}"))))
        .transpose()
}

pub(super) fn take_checksum_kind(request: &mut Request) -> Result<Option<ChecksumKind>, Error> {
    let Some(text) = request.take_header("x-amz-checksum-type") else { return Ok(None) };
    KINDS
        .into_iter()
        .find(|(name, _)| *name == text)
        .map(|(_, kind)| Some(kind))
        .ok_or_else(|| invalid("x-amz-checksum-type", &text))
}

pub(super) fn kind_name(kind: ChecksumKind) -> &'static str {
    KINDS.into_iter().find(|(_, other)| *other == kind).map_or("", |(name, _)| name)
}

pub(super) fn set_checksum(response: &mut Response, checksum: Option<&Checksum>) {
    if let Some(checksum) = checksum {
        set_header(response, &checksum_header(checksum.algorithm), checksum.to_string());
        set_header(response, "x-amz-checksum-type", kind_name(checksum.kind()));
    }
}

/// Adds a checksum to a document.
pub(super) fn checksum_field<'a>(xml: &'a mut Xml, checksum: Option<&Checksum>) -> &'a mut Xml {
    let Some(checksum) = checksum else { return xml };
    xml.field(&format!("Checksum{}", checksum.algorithm.name()), checksum)
}
