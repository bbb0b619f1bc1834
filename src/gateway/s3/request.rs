//! The head of a request, from which handlers take what they understand.

use crate::base::query_string;
use crate::limits::s3::PARAMETERS_MAX;
use crate::ops::s3::{Code, Error};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::str::FromStr;

/// The characters that S3 escapes in a query, and in a path.
pub(super) const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
pub(super) const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// The parameters that select an operation, supported or not.
#[rustfmt::skip]
const SUBRESOURCES: &[&str] = &[
    "abac", "accelerate", "acl", "analytics", "attributes", "cors", "delete", "encryption", "intelligent-tiering", "inventory",
    "legal-hold", "lifecycle", "location", "logging", "metadataConfiguration", "metadataTable", "metrics", "notification",
    "object-lock", "ownershipControls", "policy", "policyStatus", "publicAccessBlock", "renameObject", "replication",
    "requestPayment", "restore", "retention", "select", "session", "tagging", "torrent", "uploadId", "uploads", "versioning",
    "versions", "website",
];
/// The parameters that tell a listing of objects from one of buckets.
const OBJECT_LISTING_PARAMETERS: &[&str] = &["delimiter", "encoding-type", "list-type", "marker", "max-keys"];
/// Headers that cannot change a result.
const INFORMATIVE_HEADERS: &[&str] =
    &["x-amz-api-version", "x-amz-optional-object-attributes", "x-amz-request-payer", "x-amz-te", "x-amz-user-agent"];
/// Headers that are ignored if they have this value. All but the first ask for what happens anyway.
const IGNORED_VALUES: &[(&str, &str)] = &[
    // Many applications send this ACL with every upload, and rely on MinIO to discard it. Only its bucket makes an object public.
    ("x-amz-acl", "public-read"),
    ("x-amz-acl", "private"),
    ("x-amz-acl", "bucket-owner-full-control"),
    ("x-amz-acl", "bucket-owner-read"),
    ("x-amz-acl", ""),
    ("x-amz-bucket-object-lock-enabled", "false"),
    ("x-amz-object-ownership", "BucketOwnerEnforced"),
    ("x-amz-storage-class", "STANDARD"),
    ("x-amz-tagging", ""),
    ("x-amz-tagging-directive", "ACCESS"),
    ("x-amz-tagging-directive", "COPY"),
    ("x-amz-tagging-directive", "REPLACE"),
];

pub(super) struct Request {
    pub method: Method,
    pub uri: Uri,
    /// Empty for the root.
    pub bucket: String,
    /// Empty for the bucket itself.
    pub name: Bytes,
    /// The bucket is in the host name, so the whole path is the object's name.
    pub is_virtual: bool,
    pub is_tls: bool,
    /// The decoded query parameters, in their order.
    pub parameters: Vec<(String, String)>,
    pub headers: HeaderMap,
}

impl Request {
    /// Takes the bucket from the path.
    pub fn parse(Parts { method, uri, headers, .. }: Parts, is_tls: bool) -> Result<Request, Error> {
        let (bucket, name) = parse_path(uri.path());
        let parameters = parse_query(uri.query().unwrap_or_default())?;
        if !uri.path().starts_with('/') {
            return Err(Code::InvalidURI.because("a path must start with a slash"));
        }
        Ok(Request { method, uri, bucket, name, is_virtual: false, is_tls, parameters, headers })
    }

    /// Reads the whole path as a name in this bucket instead.
    pub fn set_virtual_bucket(&mut self, bucket: String) {
        self.bucket = bucket;
        self.name = percent_decode_str(&self.uri.path()[1..]).collect();
        self.is_virtual = true;
    }

    /// True if the path has too few segments to hold both a bucket and what the operation needs, as in `PUT /`.
    pub fn needs_virtual_bucket(&self) -> bool {
        if !self.bucket.is_empty() {
            // Some SDKs name the operation. `DELETE /logs?x-id=DeleteObject` must never delete the bucket `logs`.
            let is_for_object = self.parameter("x-id").is_some_and(|operation| operation.ends_with("Object"));
            return is_for_object && self.name.is_empty();
        }

        let is_for_bucket = |name: &str| SUBRESOURCES.contains(&name) || OBJECT_LISTING_PARAMETERS.contains(&name);
        self.method != Method::GET || self.uri.path() != "/" || self.parameters.iter().any(|(name, _)| is_for_bucket(name))
    }

    /// The object's URL as the client addresses it, perhaps through a proxy. Only a path if the request has no host.
    pub fn object_url(&self) -> String {
        let name = percent_encode(&self.name, IN_PATH);
        let path = if self.is_virtual { format!("/{name}") } else { format!("/{}/{name}", self.bucket) };

        let header = |name: &str| self.headers.get(name)?.to_str().ok();
        let Some(host) = header("host") else { return path };
        let is_tls = header("x-forwarded-proto").map_or(self.is_tls, |scheme| scheme.starts_with("https"));
        format!("{}://{host}{path}", if is_tls { "https" } else { "http" })
    }

    pub fn has_subresource(&self) -> bool {
        self.parameters.iter().any(|(name, _)| SUBRESOURCES.contains(&name.as_str()))
    }

    /// Takes the parameter that selects the operation, with its value. Both are empty if there is none.
    pub fn take_subresource(&mut self) -> (String, String) {
        let position = self.parameters.iter().position(|(name, _)| SUBRESOURCES.contains(&name.as_str()));
        position.map(|position| self.parameters.remove(position)).unwrap_or_default()
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Takes a parameter. Any repetition of it remains.
    pub fn take_parameter(&mut self, name: &str) -> Option<String> {
        let position = self.parameters.iter().position(|(other, _)| other == name)?;
        let (_, value) = self.parameters.remove(position);
        Some(value)
    }

    pub fn take_number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Error> {
        self.take_parameter(name).map(|text| text.parse().map_err(|_| invalid(name, &text))).transpose()
    }

    /// Takes `versionId`. Without versioning, every object has the version `null`.
    pub fn take_version(&mut self) -> Result<(), Error> {
        check_version(self.take_parameter("versionId").as_deref())
    }

    /// Takes a header, with its lines joined.
    pub fn take_bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        let lines: Vec<&[u8]> = self.headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        let joined = (!lines.is_empty()).then(|| lines.join(&b','))?;
        self.headers.remove(name);
        Some(joined)
    }

    /// Like [`Request::take_bytes`]. Invalid UTF-8 is replaced, and so matches nothing.
    pub fn take_header(&mut self, name: &str) -> Option<String> {
        self.take_bytes(name).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Turns the parameters with these names into headers, as which a presigned URL carries them. A real header has priority.
    pub fn hoist(&mut self, is_header: impl Fn(&str) -> bool) -> Result<(), Error> {
        for (name, value) in self.parameters.extract_if(.., |(name, _)| is_header(&name.to_ascii_lowercase())) {
            let header = HeaderName::try_from(&name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (header, value) = header.ok_or_else(|| invalid(&name, &value))?;
            if !self.headers.contains_key(&header) {
                self.headers
                    .try_insert(header, value)
                    .map_err(|_| Code::InvalidRequest.because("there are too many parameters"))?;
            }
        }
        Ok(())
    }

    /// Fails if anything that could change the result has not been taken.
    pub fn finish(&self) -> Result<(), Error> {
        // Web pages add parameters of their own to the URLs of objects, to bypass caches.
        let is_download = matches!(self.method, Method::GET | Method::HEAD) && !self.name.is_empty();
        let is_harmless = |name: &str| name == "x-id" || (is_download && !SUBRESOURCES.contains(&name) && name != "partNumber");
        if let Some((name, _)) = self.parameters.iter().find(|(name, _)| !is_harmless(name)) {
            return Err(unsupported(format_args!("the parameter {name:?}")));
        }

        for (name, value) in &self.headers {
            let name = name.as_str();
            let matters =
                ["x-amz-", "if-"].iter().any(|prefix| name.starts_with(prefix)) || ["range", "content-range"].contains(&name);
            let is_ignored = || {
                IGNORED_VALUES
                    .iter()
                    .any(|&(header, ignored)| header == name && ignored.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
            };
            // Metadata that a request does not store is sent by clients that reuse their options.
            if matters && !INFORMATIVE_HEADERS.contains(&name) && !name.starts_with("x-amz-meta-") && !is_ignored() {
                return Err(match name {
                    "x-amz-storage-class" => Code::InvalidStorageClass.because("the only storage class is STANDARD"),
                    "x-amz-security-token" => Code::InvalidToken.because("there are no session tokens; unset AWS_SESSION_TOKEN"),
                    _ => unsupported(format_args!("the header {name}")),
                });
            }
        }
        Ok(())
    }
}

/// Decodes `NAME=VALUE&...`.
pub(super) fn parse_query(query: &str) -> Result<Vec<(String, String)>, Error> {
    if query_string::pairs(query).count() > PARAMETERS_MAX {
        return Err(Code::InvalidURI.because(format!("a query may have at most {PARAMETERS_MAX} parameters")));
    }

    let not_text = |_| Code::InvalidURI.because("a query parameter is not UTF-8");
    let decode = |text: &str| String::from_utf8(query_string::decode(text)).map_err(not_text);
    query_string::pairs(query).map(|(name, value)| Ok((decode(name)?, decode(value.unwrap_or_default())?))).collect()
}

/// Decodes `/BUCKET/NAME`.
pub(super) fn parse_path(path: &str) -> (String, Bytes) {
    let mut name: Bytes = percent_decode_str(path).collect::<Vec<u8>>().into();
    if name.starts_with(b"/") {
        name = name.slice(1..);
    }
    let bucket = name.split_to(memchr::memchr(b'/', &name).map_or(name.len(), |slash| slash + 1));
    (String::from_utf8_lossy(&bucket).trim_end_matches('/').to_string(), name)
}

pub(super) fn check_version(version: Option<&str>) -> Result<(), Error> {
    version.filter(|version| *version != "null").map_or(Ok(()), |version| Err(invalid("version id", version)))
}

pub(super) fn invalid(name: &str, value: &str) -> Error {
    Code::InvalidArgument.because(format!("invalid {name:.100}: {:?}", format!("{value:.100}")))
}

pub(super) fn unsupported(what: impl std::fmt::Display) -> Error {
    Code::NotImplemented.because(format!("{:.200} is not supported in this request; nothing was done", what.to_string()))
}
