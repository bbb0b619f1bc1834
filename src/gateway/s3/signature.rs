//! Authenticates a request by AWS Signature Version 4, in its `Authorization` header, a presigned URL or a form.

use super::form::Fields;
use super::host::{Domain, subdomain};
use super::request::{IN_PATH, IN_QUERY, Request};
use super::signature_v2;
use crate::limits::s3::{CLOCK_SKEW_MS_MAX, PRESIGNED_SECONDS_MAX};
use crate::ops::s3::{Code, Error};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use axum::http::HeaderName;
use bytes::Bytes;
use percent_encoding::{percent_decode_str, percent_encode, utf8_percent_encode};
use std::time::{SystemTime, UNIX_EPOCH};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const CONTENT_HASH: &str = "x-amz-content-sha256";
/// The parameters by which presigned URLs of each version are recognized.
const PRESIGNED_V4: &str = "X-Amz-Algorithm";
const PRESIGNED_V2: &str = "AWSAccessKeyId";
pub(super) const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
pub(super) const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
/// The parameters of a presigned URL, once they have become headers, and the headers that only serve the signature.
pub(super) const SIGNATURE_HEADERS: [&str; 6] =
    ["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-expires", "x-amz-signature", "x-amz-signedheaders"];

/// The result of authentication. `T` is what belongs to the secret that has signed.
pub(super) struct Authenticated<T> {
    /// `None` without credentials.
    pub identity: Option<T>,
    /// The value of `x-amz-content-sha256`, or its default.
    pub content_hash: String,
    /// Verifies the chunks of a body. Only for a signature of version 4.
    pub chain: Option<Box<SignatureChain>>,
}

/// Verifies signatures of which each covers the previous one.
pub(super) struct SignatureChain {
    key: hmac::Key,
    /// The time and the scope, as two lines.
    context: String,
    previous: String,
}

/// The fields of a signature.
struct Claim {
    access_key: String,
    /// `DATE/REGION/s3/aws4_request`
    scope: String,
    /// `YYYYMMDDThhmmssZ`
    time: String,
    signed_headers: String,
    signature: String,
    /// The lifetime of a presigned URL, in seconds.
    expires: Option<u64>,
}

/// The fields of a signature as the client sent them.
struct ClaimFields<'a> {
    credential: Option<&'a str>,
    time: Option<&'a str>,
    signed_headers: Option<&'a str>,
    signature: Option<&'a str>,
}

/// Why the fields of a signature are malformed. The error code depends on where the client sent them.
#[derive(Debug, thiserror::Error)]
enum ClaimError {
    #[error("a signature needs a credential, a date and signed headers")]
    Incomplete,
    #[error("the date must have the form 20240131T235959Z")]
    BadDate,
    #[error("the credential must be ACCESS_KEY/{date}/REGION/s3/aws4_request")]
    BadScope { date: String },
}

/// Verifies a request's signature, if it has one, and takes all that belongs to it. `secrets` gives those of an access key.
///
/// Sets `is_verified` if the signature is right, even if the request is then refused, such as for its age.
pub(super) fn authenticate<T>(
    request: &mut Request,
    now_ms: u64,
    is_verified: &mut bool,
    secrets: impl FnOnce(&str) -> Vec<(String, T)>,
) -> Result<Authenticated<T>, Error> {
    let secrets = |access_key: &str| known(secrets(access_key));
    let is_presigned_v4 = request.parameter(PRESIGNED_V4).is_some();
    let is_presigned_v2 = request.parameter(PRESIGNED_V2).is_some();
    let claim = match request.take_header("authorization") {
        Some(header) if !is_presigned_v4 && !is_presigned_v2 => Some(Claim::of_header(&header, request)?),
        None if is_presigned_v4 && !is_presigned_v2 => Some(Claim::of_query(request)?),
        None if !is_presigned_v4 => None,
        _ => return Err(Code::InvalidArgument.because("a request may have only one kind of signature")),
    };

    let declared = request.headers.get(CONTENT_HASH).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let declared = declared.or_else(|| request.parameter("X-Amz-Content-Sha256").map(str::to_string));
    let is_in_header = claim.as_ref().is_some_and(|claim| claim.expires.is_none());
    let content_hash = declared.unwrap_or_else(|| if is_in_header { EMPTY_SHA256 } else { UNSIGNED_PAYLOAD }.to_string());

    let (identity, chain) = match claim {
        Some(claim) => {
            let (identity, chain) = claim.verify(request, &content_hash, secrets(&claim.access_key)?)?;
            *is_verified = true;
            claim.check_time(now_ms)?;
            (Some(identity), Some(Box::new(chain)))
        }
        None if is_presigned_v2 => {
            let (identity, expires_seconds) = signature_v2::verify(request, secrets)?;
            *is_verified = true;
            if now_ms / 1_000 >= expires_seconds {
                return Err(expired());
            }
            (Some(identity), None)
        }
        None => (None, None),
    };

    // The SDK for JavaScript presigns the checksum of the empty body that it has at that time, whatever is uploaded later.
    if request.parameter("x-amz-checksum-crc32") == Some("AAAAAA==") {
        request.take_parameter("x-amz-checksum-crc32");
        request.take_parameter("x-amz-sdk-checksum-algorithm");
    }

    request.hoist(|name| name.starts_with("x-amz-"))?;
    for name in SIGNATURE_HEADERS.into_iter().chain([CONTENT_HASH]) {
        request.headers.remove(name);
    }
    Ok(Authenticated { identity, content_hash, chain })
}

/// True if the request's URL claims a signature, so that [`authenticate`] either verifies one or fails.
pub(super) fn is_presigned(request: &Request) -> bool {
    request.parameter(PRESIGNED_V4).is_some() || request.parameter(PRESIGNED_V2).is_some()
}

/// Verifies the signature of a form's policy, which may have either version.
pub(super) fn authenticate_form<T>(fields: &Fields, secrets: impl FnOnce(&str) -> Vec<(String, T)>) -> Result<T, Error> {
    let field = |name: &str| fields.get(name).map(String::as_str);
    let unsigned = || Code::AccessDenied.because("a form needs a policy, an access key and a signature before its file");
    let policy = field("policy").ok_or_else(unsigned)?;

    let signer = match (field("x-amz-algorithm"), field("awsaccesskeyid").zip(field("signature"))) {
        (Some(ALGORITHM), None) => {
            let signature = field("x-amz-signature").ok_or_else(unsigned)?;
            let given = ClaimFields {
                credential: field("x-amz-credential"),
                time: field("x-amz-date"),
                signed_headers: Some(""),
                signature: Some(signature),
            };
            let claim = Claim::new(given, None).map_err(|error| Code::InvalidArgument.because(error.to_string()))?;
            known(secrets(&claim.access_key))?.into_iter().find(|(secret, _)| claim.chain(secret).advance(policy, signature))
        }
        (None, Some((access_key, signature))) => {
            known(secrets(access_key))?.into_iter().find(|(secret, _)| signature_v2::signs(secret, policy.as_bytes(), signature))
        }
        (None, None) => return Err(unsigned()),
        _ => return Err(Code::InvalidArgument.because(format!("a form has one signature, by {ALGORITHM} or of version 2"))),
    };
    signer.map(|(_, identity)| identity).ok_or_else(mismatch)
}

/// Fails if an access key has no secrets.
fn known<T>(secrets: Vec<T>) -> Result<Vec<T>, Error> {
    if secrets.is_empty() {
        return Err(Code::InvalidAccessKeyId.because("the access key is unknown or revoked; see `henge token create --s3`"));
    }
    Ok(secrets)
}

/// Parses and authenticates the head of a GET, for a peer that knows one secret. Returns whether that has signed it.
/// Every subdomain of `localhost` counts as a bucket.
///
/// # Errors
/// Those of the response.
pub fn check_request_head(target: &[u8], headers: &[(&[u8], &[u8])], secret: &str, now_ms: u64) -> Result<bool, Error> {
    let builder = headers.iter().fold(axum::http::Request::get(target), |builder, (name, value)| builder.header(*name, *value));
    let (parts, ()) = builder.body(()).map_err(|error| Code::BadRequest.because(error.to_string()))?.into_parts();

    let mut request = Request::parse(parts, false)?;
    if let Some(bucket) = subdomain(&request.headers, &Domain::local()) {
        request.set_virtual_bucket(bucket);
    }
    Ok(authenticate(&mut request, now_ms, &mut false, |_| vec![(secret.to_string(), ())])?.identity.is_some())
}

impl Claim {
    fn of_header(header: &str, request: &Request) -> Result<Claim, Error> {
        let fields = header.strip_prefix(ALGORITHM).ok_or_else(|| {
            Code::InvalidRequest.because(format!("the Authorization header must be a signature of version 4 ({ALGORITHM})"))
        })?;

        let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('='));
        let text = |name: &str| request.headers.get(name)?.to_str().ok();
        let from_date = || {
            let time = humantime::format_rfc3339_seconds(httpdate::parse_http_date(text("date")?).ok()?);
            Some(time.to_string().replace(['-', ':'], ""))
        };
        let time = text("x-amz-date").map(str::to_string).or_else(from_date).unwrap_or_default();

        let given = ClaimFields {
            credential: field("Credential"),
            time: Some(&time),
            signed_headers: field("SignedHeaders"),
            signature: field("Signature"),
        };
        Claim::new(given, None).map_err(|error| Code::AuthorizationHeaderMalformed.because(error.to_string()))
    }

    fn of_query(request: &Request) -> Result<Claim, Error> {
        let malformed = |reason: String| Code::AuthorizationQueryParametersError.because(reason);
        let expires = request.parameter("X-Amz-Expires").and_then(|seconds| seconds.parse().ok());
        if request.parameter("X-Amz-Algorithm") != Some(ALGORITHM) || expires.is_none_or(|seconds| seconds > PRESIGNED_SECONDS_MAX)
        {
            return Err(malformed(format!(
                "X-Amz-Algorithm must be {ALGORITHM}, and X-Amz-Expires at most {PRESIGNED_SECONDS_MAX}"
            )));
        }

        let given = ClaimFields {
            credential: request.parameter("X-Amz-Credential"),
            time: request.parameter("X-Amz-Date"),
            signed_headers: request.parameter("X-Amz-SignedHeaders"),
            signature: request.parameter("X-Amz-Signature"),
        };
        Claim::new(given, expires).map_err(|error| malformed(error.to_string()))
    }

    fn new(given: ClaimFields<'_>, expires: Option<u64>) -> Result<Claim, ClaimError> {
        let ClaimFields {
            credential: Some(credential),
            time: Some(time),
            signed_headers: Some(signed_headers),
            signature: Some(signature),
        } = given
        else {
            return Err(ClaimError::Incomplete);
        };

        let (access_key, scope) = credential.split_once('/').unwrap_or_default();
        let date = match time.get(..8) {
            Some(date) if parse_time(time).is_some() => date,
            _ => return Err(ClaimError::BadDate),
        };
        if !matches!(scope.split('/').collect::<Vec<_>>()[..], [first, _, "s3", "aws4_request"] if first == date) {
            return Err(ClaimError::BadScope { date: date.into() });
        }

        Ok(Claim {
            access_key: access_key.into(),
            scope: scope.into(),
            time: time.into(),
            signed_headers: signed_headers.into(),
            signature: signature.into(),
            expires,
        })
    }

    fn check_time(&self, now_ms: u64) -> Result<(), Error> {
        let signed_ms = parse_time(&self.time).unwrap_or_default();
        let end_ms = signed_ms + self.expires.map_or(CLOCK_SKEW_MS_MAX, |seconds| seconds * 1_000);
        match self.expires {
            _ if (signed_ms.saturating_sub(CLOCK_SKEW_MS_MAX)..end_ms).contains(&now_ms) => Ok(()),
            Some(_) => Err(expired()),
            None => Err(Code::RequestTimeTooSkewed.because(format!("the request was signed at {}; check both clocks", self.time))),
        }
    }

    fn verify<T>(&self, request: &Request, content_hash: &str, secrets: Vec<(String, T)>) -> Result<(T, SignatureChain), Error> {
        let rest = self.canonical_rest(request, content_hash)?;
        let normalized = percent_encode(&percent_decode_str(request.uri.path()).collect::<Vec<u8>>(), IN_PATH).to_string();
        // Some clients sign the path as they have escaped it. Both forms name the same key.
        let paths = [Some(&normalized[..]), Some(request.uri.path()).filter(|path| *path != normalized)];

        for (secret, identity) in secrets {
            let mut chain = self.chain(&secret);
            let is_signed = paths.into_iter().flatten().any(|path| {
                let canonical = [request.method.as_str().as_bytes(), b"\n", path.as_bytes(), b"\n", &rest].concat();
                chain.advance(&format!("{ALGORITHM}\n{}\n{}", chain.context, hex(digest(&SHA256, &canonical))), &self.signature)
            });
            if is_signed {
                return Ok((identity, chain));
            }
        }
        Err(mismatch())
    }

    /// Derives the signing key of this scope.
    fn chain(&self, secret: &str) -> SignatureChain {
        let mut key = hmac::Key::new(HMAC_SHA256, format!("AWS4{secret}").as_bytes());
        for part in self.scope.split('/') {
            key = hmac::Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }
        SignatureChain { key, context: format!("{}\n{}", self.time, self.scope), previous: String::new() }
    }

    /// The canonical request, from its query on.
    fn canonical_rest(&self, request: &Request, content_hash: &str) -> Result<Vec<u8>, Error> {
        let signed: Vec<&str> = self.signed_headers.split(';').collect();
        // Such a header could turn a presigned PUT into a copy.
        let is_unsigned =
            |name: &&str| !signed.contains(name) && (*name == "host" || name.starts_with("x-amz-")) && *name != CONTENT_HASH;
        if let Some(name) = request.headers.keys().map(HeaderName::as_str).chain(["host"]).find(is_unsigned) {
            return Err(Code::AccessDenied.because(format!("the header {name} must be signed")));
        }
        if !signed.is_sorted_by(|a, b| a < b) || signed.iter().any(|name| name.bytes().any(|byte| byte.is_ascii_uppercase())) {
            return Err(Code::AuthorizationHeaderMalformed.because("signed headers must be lowercase and sorted, each once"));
        }

        let parameters = request.parameters.iter().filter(|(name, _)| name != "X-Amz-Signature");
        let mut pairs: Vec<_> =
            parameters.map(|(name, value)| [name, value].map(|text| utf8_percent_encode(text, IN_QUERY).to_string())).collect();
        pairs.sort_unstable();
        let mut canonical = (pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&") + "\n").into_bytes();

        for name in signed {
            let lines: Vec<Vec<u8>> = request.headers.get_all(name).iter().map(|line| collapse_spaces(line.as_bytes())).collect();
            canonical.extend([name.as_bytes(), b":", &lines.join(&b','), b"\n"].concat());
        }
        canonical.extend(format!("\n{}\n{content_hash}", self.signed_headers).bytes());
        Ok(canonical)
    }
}

impl SignatureChain {
    /// Verifies the signature of the next chunk, given the SHA-256 of its data.
    pub fn verify_chunk(&mut self, hash: impl AsRef<[u8]>, signature: &str) -> Result<(), Error> {
        let text = format!("{ALGORITHM}-PAYLOAD\n{}\n{}\n{EMPTY_SHA256}\n{}", self.context, self.previous, hex(hash));
        if self.advance(&text, signature) { Ok(()) } else { Err(mismatch()) }
    }

    /// Verifies the signature of the trailers, each of which ends with a line feed.
    pub fn verify_trailers(&mut self, trailers: &str, signature: &str) -> Result<(), Error> {
        let text =
            format!("{ALGORITHM}-TRAILER\n{}\n{}\n{}", self.context, self.previous, hex(digest(&SHA256, trailers.as_bytes())));
        if self.advance(&text, signature) { Ok(()) } else { Err(mismatch()) }
    }

    fn advance(&mut self, text: &str, signature: &str) -> bool {
        self.previous = hex(hmac::sign(&self.key, text.as_bytes()));
        aws_lc_rs::constant_time::verify_slices_are_equal(self.previous.as_bytes(), signature.as_bytes()).is_ok()
    }
}

pub(super) fn hex(bytes: impl AsRef<[u8]>) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes.as_ref()))
}

pub(super) fn mismatch() -> Error {
    Code::SignatureDoesNotMatch.because("the signature is wrong: check the secret key, and that no proxy changes the request")
}

fn expired() -> Error {
    Code::AccessDenied.because("the presigned URL has expired, or is not valid yet")
}

pub(super) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

fn collapse_spaces(value: &[u8]) -> Vec<u8> {
    value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(&b' ')
}

/// Parses `YYYYMMDDThhmmssZ` into Unix milliseconds.
fn parse_time(text: &str) -> Option<u64> {
    if text.len() != 16 || !text.is_ascii() {
        return None;
    }

    let extended = format!("{}-{}-{}:{}:{}", &text[0..4], &text[4..6], &text[6..11], &text[11..13], &text[13..16]);
    parse_iso_time(&extended)
}

/// Parses a time of RFC 3339 in UTC into Unix milliseconds.
pub(super) fn parse_iso_time(text: &str) -> Option<u64> {
    humantime::parse_rfc3339(text).ok().map(unix_ms)
}
