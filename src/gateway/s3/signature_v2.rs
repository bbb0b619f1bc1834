//! Presigned URLs of signature version 2, which boto3 makes unless it is configured otherwise.

use super::request::Request;
use super::signature::mismatch;
use crate::ops::s3::{Code, Error};
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY};
use axum::http::HeaderValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeSet;

/// The signed parameters, beside those that start with `response-`. They include all that select a supported write.
#[rustfmt::skip]
const SIGNED_PARAMETERS: &[&str] = &[
    "acl", "cors", "delete", "lifecycle", "location", "logging", "notification", "object-lock", "partNumber", "policy",
    "requestPayment", "tagging", "torrent", "uploadId", "uploads", "versionId", "versioning", "versions", "website",
];

/// Verifies the signature, and takes its parameters. Returns the signer, and the URL's expiry in Unix seconds, or 0 if invalid.
pub(super) fn verify<T>(
    request: &mut Request,
    secrets: impl FnOnce(&str) -> Result<Vec<(String, T)>, Error>,
) -> Result<(T, u64), Error> {
    let [Some(access_key), Some(expires), Some(signature)] =
        ["AWSAccessKeyId", "Expires", "Signature"].map(|name| request.take_parameter(name))
    else {
        return Err(Code::AccessDenied.because("a presigned URL needs AWSAccessKeyId, Expires and Signature"));
    };
    request.hoist(|name| name.starts_with("x-amz-") || ["content-md5", "content-type"].contains(&name))?;

    let value = |name: &str| request.headers.get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b',');
    let mut head =
        [request.method.as_str().as_bytes(), &value("content-md5"), &value("content-type"), expires.as_bytes(), b""].join(&b'\n');
    for name in request.headers.keys().map(|name| name.as_str()).filter(|name| name.starts_with("x-amz-")).collect::<BTreeSet<_>>()
    {
        head.extend([name.as_bytes(), b":", &value(name), b"\n"].concat());
    }
    if request.is_virtual {
        head.extend(format!("/{}", request.bucket).bytes());
    }

    let query = signed_query(request);
    // Clients differ on whether a bucket's path ends with a slash.
    let slashes: &[&str] = if request.name.is_empty() { &["", "/"] } else { &[""] };
    let has_signed = |(secret, _): &(String, T)| {
        let text = |slash: &str| [&head[..], request.uri.path().as_bytes(), slash.as_bytes(), query.as_bytes()].concat();
        slashes.iter().any(|slash| signs(secret, &text(slash), &signature))
    };
    let (_, identity) = secrets(&access_key)?.into_iter().find(has_signed).ok_or_else(mismatch)?;
    Ok((identity, expires.parse().unwrap_or(0)))
}

/// True if the signature, in base64, is that of this text with this secret.
pub(super) fn signs(secret: &str, text: &[u8], signature: &str) -> bool {
    let key = hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    STANDARD.decode(signature).is_ok_and(|signature| hmac::verify(&key, text, &signature).is_ok())
}

/// Empty, or with its question mark.
fn signed_query(request: &Request) -> String {
    let is_signed = |name: &str| SIGNED_PARAMETERS.contains(&name) || name.starts_with("response-");
    let mut signed: Vec<_> = request.parameters.iter().filter(|(name, _)| is_signed(name)).collect();
    signed.sort_by_key(|(name, _)| name);
    let pairs = signed.iter().enumerate().map(|(index, (name, value))| {
        format!("{}{name}{}{value}", if index == 0 { '?' } else { '&' }, if value.is_empty() { "" } else { "=" })
    });
    pairs.collect()
}
