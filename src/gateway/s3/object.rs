//! Gets and puts objects.

use super::headers::{set_checksum, take_checksum_kind, take_expected, take_metadata, take_preconditions};
use super::lifecycle::set_expiration;
use super::request::invalid;
use super::response::{Answer, empty, http_time, invalid_range, set_header};
use super::routes::Call;
use super::tags::tag_header;
use crate::auth::Action;
use crate::gateway::http::conditional::{RangeSelection, parse_range};
use crate::gateway::http::connection::Streamed;
use crate::gateway::http::download::start_body;
use crate::gateway::http::room::Charged;
use crate::ops::s3::{
    Attributes, Bucket, Candidate, ChecksumKind, Code, Content, Error, Headers, Object, Payload, Preconditions, Unmet,
};
use crate::server::LocalClient;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;

/// A GET or HEAD.
struct Get {
    is_head: bool,
    /// The caller's own rights cover the object. One that is merely public does not show its tags.
    may_read_tags: bool,
    preconditions: Preconditions,
    range: Option<String>,
    if_range: Option<String>,
    part: Option<u16>,
    wants_checksum: bool,
    /// An extension of MinIO, with which its client preserves tags.
    wants_tags: bool,
    /// The headers that `response-` parameters replace.
    overrides: Vec<(&'static str, HeaderValue)>,
}

pub(super) async fn put(call: &mut Call<'_>) -> Answer {
    let bucket = call.bucket().await?;
    let name = call.request.name.clone();
    let expected = take_expected(&mut call.request)?;
    let metadata = take_metadata(&mut call.request, bucket.configuration())?;
    if take_checksum_kind(&mut call.request)? == Some(ChecksumKind::Composite) {
        return Err(Code::InvalidRequest.because("only a multipart upload has a composite checksum"));
    }

    let data = call.data()?;
    let length = data.length();
    let attributes = bucket.put(&name, metadata, &expected, data).await?;

    let mut response = empty();
    set_header(&mut response, "etag", attributes.etag.to_string());
    set_checksum(&mut response, attributes.checksum.as_ref());
    set_expiration(&mut response, bucket.configuration(), Candidate::of_put(&name, length, &attributes));
    Ok(response)
}

pub(super) async fn get(call: &mut Call<'_>) -> Answer {
    let bucket = call.bucket().await?;
    let get = Get::take(call, &bucket)?;
    let name = &call.request.name;
    let is_public = bucket.configuration().is_publicly_readable(name);
    let bucket = call.with_public_rights(bucket, name, is_public);

    let budget = &call.app.budget;
    match get.respond(&bucket, name, budget.read(&bucket, name).await?).await {
        // The object may have been replaced and collected while this request waited for memory.
        Err(error) if error.code == Code::ServiceUnavailable => {
            Box::pin(get.respond(&bucket, name, budget.read(&bucket, name).await?)).await
        }
        answer => answer,
    }
}

impl Get {
    fn take(call: &mut Call<'_>, bucket: &Bucket<LocalClient>) -> Result<Get, Error> {
        let request = &mut call.request;
        let mut overrides = Vec::new();
        for name in Headers::STANDARD {
            if let Some(text) = request.take_parameter(&format!("response-{name}")) {
                overrides.push((name, HeaderValue::from_bytes(text.as_bytes()).map_err(|_| invalid(name, &text))?));
            }
        }
        // Otherwise any link could have a public object served as HTML.
        if call.is_anonymous && !overrides.is_empty() {
            return Err(Code::InvalidRequest.because("only a signed request may override the headers of its response"));
        }

        let get = Get {
            is_head: request.method == Method::HEAD,
            may_read_tags: call.client.principal().may(Action::Read(&bucket.key(&request.name))),
            preconditions: take_preconditions(request, "")?,
            range: request.take_header("range"),
            if_range: request.take_header("if-range"),
            part: request.take_number("partNumber")?,
            wants_checksum: request.take_header("x-amz-checksum-mode").is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED")),
            wants_tags: request.take_header("x-amz-tagging-directive").is_some_and(|directive| directive == "ACCESS"),
            overrides,
        };
        if get.range.is_some() && get.part.is_some() {
            return Err(Code::InvalidRequest.because("a request may have a range or a part number, but not both"));
        }

        request.take_version()?;
        request.finish().map(|()| get)
    }

    async fn respond(&self, bucket: &Bucket<LocalClient>, name: &[u8], object: Object) -> Answer {
        let mut response = empty();
        let length = object.length();
        self.describe(&mut response, &object.attributes);
        set_expiration(&mut response, bucket.configuration(), Candidate::of(name, &object));

        match self.preconditions.check(&object.attributes) {
            Err(Unmet::Modified) => return Err(Code::PreconditionFailed.because("the object has been modified")),
            Err(Unmet::NotModified) => {
                *response.status_mut() = StatusCode::NOT_MODIFIED;
                return Ok(response);
            }
            Ok(()) => {}
        }

        let range = match self.select(&object)? {
            RangeSelection::Part(range) if !range.is_empty() => {
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                set_header(&mut response, "content-range", format!("bytes {}-{}/{length}", range.start, range.end - 1));
                range
            }
            RangeSelection::Part(empty) => empty,
            RangeSelection::Whole => {
                if self.wants_checksum {
                    set_checksum(&mut response, object.attributes.checksum.as_ref());
                }
                0..length
            }
            RangeSelection::Unsatisfiable => return Ok(invalid_range(self.range.as_deref().unwrap_or_default(), length)),
        };
        set_header(&mut response, "content-length", (range.end - range.start).to_string());

        match object.content {
            _ if self.is_head => {}
            Content::Inline(bytes) => {
                response.extensions_mut().insert(Charged);
                *response.body_mut() = bytes.slice(range.start as usize..range.end as usize).into();
            }
            Content::Chunked(manifest) => {
                let download = bucket.backend().objects().download(manifest, range);
                response.extensions_mut().insert(Streamed(download.watch()));
                *response.body_mut() = start_body(download).await?;
            }
        }
        Ok(response)
    }

    fn select(&self, object: &Object) -> Result<RangeSelection, Error> {
        if let Some(number) = self.part {
            let missing = || Code::InvalidPartNumber.because(format!("the object has no part {number}"));
            return object.part(number).map(RangeSelection::Part).ok_or_else(missing);
        }

        let Attributes { etag, modified_ms, .. } = object.attributes;
        let is_current = self.if_range.as_ref().is_none_or(|validator| etag.is(validator) || *validator == http_time(modified_ms));
        if !is_current {
            // The part that the client has is from another version.
            return Ok(RangeSelection::Whole);
        }

        Ok(self.range.as_ref().and_then(|text| parse_range(text, object.length())).unwrap_or(RangeSelection::Whole))
    }

    fn describe(&self, response: &mut Response, attributes: &Attributes) {
        let Attributes { etag, modified_ms, headers, .. } = attributes;
        set_header(response, "etag", etag.to_string());
        set_header(response, "last-modified", http_time(*modified_ms));
        set_header(response, "accept-ranges", "bytes");
        set_header(response, "content-type", "application/octet-stream");

        // Stored headers replace the default type, and the request's overrides replace both.
        for (name, value) in headers.iter() {
            set_header(response, name, value);
        }
        for (name, value) in &self.overrides {
            set_header(response, name, value);
        }

        if self.part.is_some() && etag.parts > 0 {
            set_header(response, "x-amz-mp-parts-count", etag.parts.to_string());
        }

        let tags = attributes.tags();
        if !tags.is_empty() && self.may_read_tags {
            set_header(response, "x-amz-tagging-count", tags.len().to_string());
            if self.wants_tags {
                set_header(response, "x-amz-tagging", tag_header(tags));
            }
        }
    }
}
