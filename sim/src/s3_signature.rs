//! Signs S3 requests as a client does. It shares no code with the peer's verifier.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256, Key};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

#[derive(Clone)]
pub struct Credentials {
    pub access_key: String,
    pub secret: String,
}

/// The head of a request. Nothing in it is escaped.
#[derive(Clone)]
pub struct Head {
    pub method: &'static str,
    path: String,
    parameters: BTreeMap<&'static str, String>,
    /// By lowercase name.
    pub headers: BTreeMap<&'static str, String>,
}

impl Head {
    pub fn new(method: &'static str, path: &str) -> Head {
        Head { method, path: path.to_string(), parameters: BTreeMap::new(), headers: BTreeMap::new() }.header("host", "localhost")
    }

    pub fn parameter(mut self, name: &'static str, value: impl ToString) -> Head {
        self.parameters.insert(name, value.to_string());
        self
    }

    pub fn header(mut self, name: &'static str, value: impl ToString) -> Head {
        self.headers.insert(name, value.to_string());
        self
    }

    /// The escaped path and query.
    pub fn target(&self) -> String {
        if self.parameters.is_empty() { self.escaped_path() } else { format!("{}?{}", self.escaped_path(), self.escaped_query()) }
    }

    fn escaped_path(&self) -> String {
        utf8_percent_encode(&self.path, IN_PATH).to_string()
    }

    fn escaped_query(&self) -> String {
        let pairs = self.parameters.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, IN_QUERY)));
        pairs.collect::<Vec<_>>().join("&")
    }

    fn header_names(&self) -> String {
        self.headers.keys().copied().collect::<Vec<_>>().join(";")
    }
}

impl Credentials {
    /// Signs with version 4, in the `Authorization` header. The body is not signed.
    pub fn sign(&self, head: Head, now: SystemTime) -> Head {
        let head = head.header("x-amz-date", timestamp(now)).header("x-amz-content-sha256", UNSIGNED_PAYLOAD);
        let (names, signature) = (head.header_names(), self.signature(&head, now));
        let credential = format!("{}/{}", self.access_key, scope(now));
        head.header("authorization", format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}"))
    }

    /// Signs with version 4, in the query.
    pub fn presign(&self, head: Head, now: SystemTime, lifetime_seconds: u64) -> Head {
        let names = head.header_names();
        let head = head
            .parameter("X-Amz-Algorithm", ALGORITHM)
            .parameter("X-Amz-Credential", format!("{}/{}", self.access_key, scope(now)))
            .parameter("X-Amz-Date", timestamp(now))
            .parameter("X-Amz-Expires", lifetime_seconds)
            .parameter("X-Amz-SignedHeaders", names);
        let signature = self.signature(&head, now);
        head.parameter("X-Amz-Signature", signature)
    }

    /// Signs with version 2, in the query. Requires: version 2 covers every parameter, and no header describes a body.
    pub fn presign_v2(&self, head: Head, now: SystemTime, lifetime_seconds: u64) -> Head {
        let expires = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() + lifetime_seconds;
        let headers = head.headers.iter().filter(|(name, _)| name.starts_with("x-amz-"));
        let headers: String = headers.map(|(name, value)| format!("{name}:{value}\n")).collect();
        let mut text = format!("{}\n\n\n{expires}\n{headers}{}", head.method, head.escaped_path());
        for (index, (name, value)) in head.parameters.iter().enumerate() {
            text += &format!("{}{name}={value}", if index == 0 { '?' } else { '&' });
        }
        let signature = hmac::sign(&Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.secret.as_bytes()), text.as_bytes());
        head.parameter("AWSAccessKeyId", &self.access_key)
            .parameter("Expires", expires)
            .parameter("Signature", STANDARD.encode(signature))
    }

    fn signature(&self, head: &Head, now: SystemTime) -> String {
        let headers: String = head.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let canonical =
            [head.method, &head.escaped_path(), &head.escaped_query(), &headers, &head.header_names(), UNSIGNED_PAYLOAD].join("\n");
        let text = [ALGORITHM, &timestamp(now), &scope(now), &hex(digest(&SHA256, canonical.as_bytes()))].join("\n");
        let mut key = Key::new(HMAC_SHA256, format!("AWS4{}", self.secret).as_bytes());
        for part in scope(now).split('/') {
            key = Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }
        hex(hmac::sign(&key, text.as_bytes()))
    }
}

/// `YYYYMMDDThhmmssZ`
fn timestamp(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string().replace(['-', ':'], "")
}

fn scope(time: SystemTime) -> String {
    format!("{}/us-east-1/s3/aws4_request", &timestamp(time)[..8])
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes.as_ref()))
}
