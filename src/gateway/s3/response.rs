//! Responses, and the text forms of their values.

use super::xml::{DECLARATION, Xml};
use crate::limits::s3::KEEP_ALIVE_MS;
use crate::ops::s3::{Code, Error};
use crate::server::spawn_for_requester;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::Frame;
use std::convert::Infallible;
use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;
use tokio::time::timeout;

pub(super) type Answer = Result<Response, Error>;

/// The date formats end with the year 9999.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

pub(super) fn empty() -> Response {
    StatusCode::OK.into_response()
}

pub(super) fn no_content() -> Response {
    StatusCode::NO_CONTENT.into_response()
}

pub(super) fn document(xml: Xml) -> Response {
    finished_document(&xml.finish())
}

/// Like [`document`], for the result of [`Xml::finish`].
pub(super) fn finished_document(text: &str) -> Response {
    with_xml_type([DECLARATION, text].concat().into())
}

/// Like [`document`], for work that may outlast a client's timeout. The response then starts with status 200 and spaces, and may end
/// with an error document, as clients expect of a copy. The headers that the work gives then come too late.
pub(super) async fn slow_document(work: impl Future<Output = Result<(HeaderMap, Xml), Error>> + 'static) -> Answer {
    let mut work = Box::pin(work);
    let interval = Duration::from_millis(KEEP_ALIVE_MS);
    if let Ok(result) = timeout(interval, &mut work).await {
        return result.map(|(headers, xml)| (headers, document(xml)).into_response());
    }

    let (sender, receiver) = mpsc::unbounded_channel();
    spawn_for_requester(async move {
        let mut filler = DECLARATION;
        while sender.send(filler.into()).is_ok() {
            if let Ok(result) = timeout(interval, &mut work).await {
                let xml = result.map_or_else(|error| error_document(&error), |(_, xml)| xml);
                let _ = sender.send(xml.finish().into());
                return;
            }
            filler = " ";
        }
    });
    Ok(with_xml_type(Body::new(ChannelBody(receiver))))
}

pub(super) fn error(error: &Error) -> Response {
    (status_of(error.code), document(error_document(error))).into_response()
}

/// The error for a range outside an object. By its fields, the AWS Common Runtime recognizes an empty object.
pub(super) fn invalid_range(range: &str, length: u64) -> Response {
    let mut xml = error_document(&Code::InvalidRange.because(format!("the object has {length} bytes")));
    xml.field("RangeRequested", range).field("ActualObjectSize", length);

    let mut response = (status_of(Code::InvalidRange), document(xml)).into_response();
    set_header(&mut response, "content-range", format!("bytes */{length}"));
    response
}

/// Adds a header, unless the name or the value cannot be that of one.
pub(super) fn set_header(response: &mut Response, name: &str, value: impl AsRef<[u8]>) {
    if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_ref())) {
        response.headers_mut().insert(name, value);
    }
}

/// A time in a document. It has whole seconds, because clients compare it with one in a header.
pub(super) fn iso_time(unix_ms: u64) -> impl Display {
    humantime::format_rfc3339_millis(system_time(unix_ms - unix_ms % 1_000))
}

/// A time in a header.
pub(super) fn http_time(unix_ms: u64) -> String {
    httpdate::fmt_http_date(system_time(unix_ms))
}

/// All buckets and objects have the same owner.
pub(super) fn owner(xml: &mut Xml) -> &mut Xml {
    xml.field("ID", "henge").field("DisplayName", "henge")
}

fn system_time(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MS_MAX))
}

fn with_xml_type(body: Body) -> Response {
    ([(CONTENT_TYPE, HeaderValue::from_static("application/xml"))], body).into_response()
}

fn error_document(error: &Error) -> Xml {
    let mut xml = Xml::new("Error");
    // The message may quote a client's input, and must not make the document unreadable.
    xml.field("Code", format_args!("{:?}", error.code)).field("Message", error.message.replace(char::is_control, " "));
    xml
}

fn status_of(code: Code) -> StatusCode {
    use Code::*;
    let status = match code {
        AuthorizationHeaderMalformed
        | AuthorizationQueryParametersError
        | BadDigest
        | BadRequest
        | EntityTooLarge
        | EntityTooSmall
        | IncompleteBody
        | InvalidArgument
        | InvalidBucketName
        | InvalidDigest
        | InvalidPart
        | InvalidPartOrder
        | InvalidPolicyDocument
        | InvalidRequest
        | InvalidStorageClass
        | InvalidTag
        | InvalidToken
        | InvalidURI
        | KeyTooLongError
        | MalformedPOSTRequest
        | MalformedPolicy
        | MalformedXML
        | MaxMessageLengthExceeded
        | MaxPostPreDataLengthExceededError
        | MetadataTooLarge
        | RequestTimeout
        | XAmzContentSHA256Mismatch => 400,
        AccessDenied | AccessForbidden | InvalidAccessKeyId | RequestTimeTooSkewed | SignatureDoesNotMatch => 403,
        NoSuchBucket
        | NoSuchBucketPolicy
        | NoSuchCORSConfiguration
        | NoSuchKey
        | NoSuchLifecycleConfiguration
        | NoSuchTagSet
        | NoSuchUpload
        | ObjectLockConfigurationNotFoundError
        | ServerSideEncryptionConfigurationNotFoundError => 404,
        MethodNotAllowed => 405,
        BucketAlreadyOwnedByYou | BucketNotEmpty | ConditionalRequestConflict | OperationAborted => 409,
        MissingContentLength => 411,
        PreconditionFailed => 412,
        InvalidPartNumber | InvalidRange => 416,
        InternalError => 500,
        NotImplemented => 501,
        ServiceUnavailable | SlowDown => 503,
        InsufficientStorage => 507,
    };
    StatusCode::from_u16(status).expect("the statuses are valid")
}

struct ChannelBody(mpsc::UnboundedReceiver<Bytes>);

impl hyper::body::Body for ChannelBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
    }
}
