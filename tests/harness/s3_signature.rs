//! Signs S3 requests as a client does. It shares no code with the peer's verifier. `sim` also compiles this file.
//!
//! A signature covers the headers that a request has so far, none of which may repeat. The target must be escaped as S3 does, with
//! each parameter as `NAME=VALUE`.

use super::http_message::Request;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256, Key};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const PAYLOAD_HEADER: &str = "x-amz-content-sha256";
/// Not the region that a peer reports, because it must accept any.
const REGION: &str = "local";

#[derive(Clone, Debug)]
pub struct Credentials {
    pub access_key: String,
    pub secret: String,
}

impl Request {
    /// Signs with version 4, in the `Authorization` header. The body is unsigned, unless `x-amz-content-sha256` is set.
    pub fn signed(self, credentials: &Credentials) -> Request {
        let timestamp = self.timestamp();
        let payload_hash = self.payload_hash().to_string();
        let request = self.header("x-amz-date", timestamp).header(PAYLOAD_HEADER, payload_hash);

        let credential = request.credential(credentials);
        let names = request.header_names();
        let signature = request.signature(credentials);
        request
            .header("authorization", format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}"))
    }

    /// Like `signed`, with the body in signed chunks, and then a signed trailer such as `x-amz-checksum-crc32:AAAAAA==`.
    pub fn signed_in_chunks(mut self, credentials: &Credentials, chunk_bytes: usize, trailer: &str) -> Request {
        let data = self.body.take().unwrap_or_default();
        let (trailer_name, _) = trailer.split_once(':').expect("a name and a value");
        let request = self
            .header(PAYLOAD_HEADER, "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER")
            .header("x-amz-decoded-content-length", data.len())
            .header("x-amz-trailer", trailer_name)
            .signed(credentials);

        // Each signature covers the one before it, starting with that of the headers.
        let mut signature = request.headers["authorization"].rsplit('=').next().expect("a signature").to_string();
        let mut body = Vec::new();
        for chunk in data.chunks(chunk_bytes).chain([&[][..]]) {
            signature = request.sign_lines(credentials, "-PAYLOAD", &[signature, sha256(b""), sha256(chunk)]);
            body.extend(format!("{:x};chunk-signature={signature}\r\n", chunk.len()).bytes());
            if !chunk.is_empty() {
                body.extend(chunk);
                body.extend(b"\r\n");
            }
        }

        signature = request.sign_lines(credentials, "-TRAILER", &[signature, sha256(format!("{trailer}\n").as_bytes())]);
        body.extend(format!("{trailer}\r\nx-amz-trailer-signature:{signature}\r\n\r\n").bytes());
        request.body(body)
    }

    /// Signs with version 4, in the query.
    pub fn presigned(self, credentials: &Credentials, lifetime_seconds: u64) -> Request {
        let credential = self.credential(credentials);
        let timestamp = self.timestamp();
        let names = self.header_names();
        let request = self
            .parameter("X-Amz-Algorithm", ALGORITHM)
            .parameter("X-Amz-Credential", credential)
            .parameter("X-Amz-Date", timestamp)
            .parameter("X-Amz-Expires", lifetime_seconds)
            .parameter("X-Amz-SignedHeaders", names);

        let signature = request.signature(credentials);
        request.parameter("X-Amz-Signature", signature)
    }

    /// Signs with version 2, in the query. Requires: version 2 covers every parameter, and no header describes a body.
    pub fn presigned_v2(self, credentials: &Credentials, lifetime_seconds: u64) -> Request {
        let expires = self.time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() + lifetime_seconds;
        let (path, query) = self.path_and_sorted_query();
        let mut text = format!("{}\n\n\n{expires}\n{}{path}", self.method, self.header_lines("x-amz-"));
        if !query.is_empty() {
            text += &format!("?{}", percent_decode_str(&query).decode_utf8_lossy());
        }

        let signature = hmac::sign(&Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, credentials.secret.as_bytes()), text.as_bytes());
        self.parameter("AWSAccessKeyId", &credentials.access_key)
            .parameter("Expires", expires)
            .parameter("Signature", STANDARD.encode(signature))
    }

    fn signature(&self, credentials: &Credentials) -> String {
        let (path, query) = self.path_and_sorted_query();
        let canonical = [&self.method, path, &query, &self.header_lines(""), &self.header_names(), self.payload_hash()].join("\n");
        self.sign_lines(credentials, "", &[sha256(canonical.as_bytes())])
    }

    /// `kind` is empty, `-PAYLOAD` or `-TRAILER`.
    fn sign_lines(&self, credentials: &Credentials, kind: &str, lines: &[String]) -> String {
        let scope = self.scope();
        let mut key = Key::new(HMAC_SHA256, format!("AWS4{}", credentials.secret).as_bytes());
        for part in scope.split('/') {
            key = Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }

        let text = format!("{ALGORITHM}{kind}\n{}\n{scope}\n{}", self.timestamp(), lines.join("\n"));
        hex(hmac::sign(&key, text.as_bytes()))
    }

    fn path_and_sorted_query(&self) -> (&str, String) {
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let mut pairs: Vec<&str> = query.split('&').collect();
        pairs.sort_by_key(|pair| pair.split('=').next());
        (path, pairs.join("&"))
    }

    fn sorted_headers(&self) -> BTreeMap<String, &String> {
        self.headers.iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()
    }

    fn header_names(&self) -> String {
        Vec::from_iter(self.sorted_headers().into_keys()).join(";")
    }

    /// The canonical form of the headers whose names start with `prefix`.
    fn header_lines(&self, prefix: &str) -> String {
        let headers = self.sorted_headers().into_iter().filter(|(name, _)| name.starts_with(prefix));
        headers.map(|(name, value)| format!("{name}:{value}\n")).collect()
    }

    fn payload_hash(&self) -> &str {
        self.headers.get(PAYLOAD_HEADER).map_or("UNSIGNED-PAYLOAD", String::as_str)
    }

    fn credential(&self, credentials: &Credentials) -> String {
        format!("{}/{}", credentials.access_key, self.scope())
    }

    fn scope(&self) -> String {
        format!("{}/{REGION}/s3/aws4_request", &self.timestamp()[..8])
    }

    /// `YYYYMMDDThhmmssZ`
    fn timestamp(&self) -> String {
        humantime::format_rfc3339_seconds(self.time).to_string().replace(['-', ':'], "")
    }
}

/// The digest in hexadecimal.
pub fn sha256(data: &[u8]) -> String {
    hex(digest(&SHA256, data))
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes.as_ref()))
}
