//! Uploads through an HTML form. Its fields stand for the headers of a PUT, and a signed policy limits their values.

mod file;
mod policy;
mod reader;
mod success;

pub(super) use file::File;
pub use policy::FormPolicy;
pub use reader::{Fields, FormReader};

use super::body::{DeclaredDigests, PlainBody};
use super::data::{Data, stalled};
use super::headers::{take_algorithm, take_expected, take_metadata};
use super::lifecycle::set_expiration_of_written;
use super::request::{Request, invalid};
use super::response::Answer;
use super::routes::App;
use super::routes::note_target;
use super::signature::{SIGNATURE_HEADERS, authenticate_form};
use super::tags::{parse_tagging, tag_header};
use crate::gateway::http::meter::note_principal;
use crate::limits::HTTP_BODY_DEADLINE_MS;
use crate::ops::s3::{Code, Error, Headers};
use crate::server::Class;
use crate::system::wall_ms;
use axum::http::Method;
use axum::http::header::AUTHORIZATION;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::body::{Body, Incoming};
use std::time::Duration;
use success::Success;
use tokio::time::{Instant, timeout};

/// The time for the fields, and again for the start of the file. The rest has the timeouts of a stream.
const READ_TIMEOUT: Duration = Duration::from_millis(HTTP_BODY_DEADLINE_MS);
/// The most text whose encoded word stays within the 75 characters that RFC 2047 allows.
const WORD_TEXT_BYTES_MAX: usize = 45;

pub(super) fn is_upload(request: &Request) -> bool {
    request.method == Method::POST && has_upload_url(request) && !request.headers.contains_key(AUTHORIZATION)
}

/// True if the request's URL is one to which forms are posted.
pub(super) fn has_upload_url(request: &Request) -> bool {
    !request.bucket.is_empty() && request.name.is_empty() && !request.has_subresource()
}

/// Reads a part of a form into memory.
async fn read_in_time<T>(app: &App, reading: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let reading = app.client.ledger().unless_stalled(Class::Forms, Instant::now(), reading);
    timeout(READ_TIMEOUT, reading).await.ok().flatten().ok_or_else(stalled)?
}

/// Stores the file of a form. Sets `is_verified` if the signature of its policy is right.
pub(super) async fn upload(app: &App, mut request: Request, incoming: &mut Incoming, is_verified: &mut bool) -> Answer {
    let content_type = request.take_header("content-type").unwrap_or_default();
    let body_bytes = incoming.size_hint().lower();
    request.finish()?;

    let memory = app.budget.admit_form(incoming.size_hint().exact()).await?;
    let opening = FormReader::open(&content_type, PlainBody(incoming));
    let (fields, reader) = read_in_time(app, opening).await?;

    let access = app.client.access();
    let signer = authenticate_form(&fields, |key| access.s3_secrets(key)).inspect_err(|_| access.count_failed_authentication())?;
    *is_verified = true;

    let name = fields.get("key").filter(|name| !name.is_empty());
    request.name = name.ok_or_else(|| Code::InvalidArgument.because("a form needs a key before its file"))?.clone().into();
    note_principal(&signer);
    note_target(&request);

    let mut policy = FormPolicy::of(&fields)?;
    policy.check(&fields, &request.bucket, wall_ms())?;
    if let Some(text) = fields.get("content-length") {
        let length = text.parse().map_err(|_| invalid("content-length", text))?;
        policy.narrow(length..=length);
    }

    let success = Success::of(&fields, &request)?;
    let bucket = app.buckets.open(app.client.acting_as(signer), &request.bucket).await?;
    replace_headers(&mut request, fields)?;
    let metadata = take_metadata(&mut request, bucket.configuration())?;
    let expected = take_expected(&mut request)?;
    let declared = take_digests(&mut request)?;
    request.finish()?;

    let opening = File::open(reader, body_bytes, policy.lengths, declared);
    let file = read_in_time(app, opening).await?;
    if !file.has_read_ahead() {
        // The file may take hours, and has the budget of a stream.
        drop(memory);
    }
    let attributes = bucket.put(&request.name, metadata, &expected, Data::of_file(bucket.backend().objects(), file)).await?;

    let mut response = success.response(&request, &attributes);
    set_expiration_of_written(&mut response, &bucket, &request.name, &attributes).await;
    Ok(response)
}

/// Gives the request the headers of the equivalent PUT. Its own must go, since the policy does not cover them.
fn replace_headers(request: &mut Request, fields: Fields) -> Result<(), Error> {
    if fields.contains_key("tagging") && fields.contains_key("x-amz-tagging") {
        return Err(Code::InvalidArgument.because("a form may have tagging or x-amz-tagging, but not both"));
    }

    for (name, value) in fields {
        let header = match name.as_str() {
            "acl" => ("x-amz-acl".to_string(), value),
            "tagging" if !value.is_empty() => ("x-amz-tagging".to_string(), tag_header(&parse_tagging(value.as_bytes())?)),
            other if other.starts_with(Headers::METADATA_PREFIX) && !value.is_ascii() => (name, encoded_words(&value)),
            other if is_header(other) => (name, value),
            _ => continue,
        };
        request.parameters.push(header);
    }

    request.headers.clear();
    request.hoist(|_| true)
}

/// Encodes text for a header, by RFC 2047. Clients would read its UTF-8 as Latin-1.
fn encoded_words(mut text: &str) -> String {
    let mut words = Vec::new();
    while !text.is_empty() {
        let (word, rest) = text.split_at(text.floor_char_boundary(WORD_TEXT_BYTES_MAX));
        words.push(format!("=?UTF-8?B?{}?=", STANDARD.encode(word)));
        text = rest;
    }
    words.join(" ")
}

fn is_header(field: &str) -> bool {
    let is_option = field.starts_with("x-amz-") && !SIGNATURE_HEADERS.contains(&field);
    is_option || Headers::is_stored(field) || field.starts_with("if-") || field == "content-md5"
}

fn take_digests(request: &mut Request) -> Result<DeclaredDigests, Error> {
    let declared = DeclaredDigests::take(request)?;
    let given = declared.checksum.as_ref().map(|checksum| checksum.algorithm);
    if take_algorithm(request)?.is_some_and(|named| Some(named) != given) {
        return Err(Code::InvalidRequest.because("a form with x-amz-checksum-algorithm needs a checksum of that algorithm"));
    }
    Ok(declared)
}
