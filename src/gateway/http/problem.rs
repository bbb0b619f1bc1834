//! Error responses as RFC 9457 problem details, extended with a suggested next step.

use super::read::json_response;
use crate::message::{Failure, FailureKind, FailureReason};
use crate::server::NoRoom;
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderName, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

/// The problem type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    BadKey,
    BadPath,
    BadQuery,
    BadContext,
    BadHeader,
    BadBody,
    BadRequest,
    Unauthorized,
    Forbidden,
    Misdirected,
    UnknownRoute,
    NotFound,
    MethodNotAllowed,
    NotADocument,
    BelongsToS3,
    TooManySiblings,
    CursorGone,
    LengthRequired,
    PreconditionFailed,
    PreconditionRequired,
    NoPreconditions,
    IdempotencyKeyReused,
    TooLarge,
    UnsupportedType,
    UnsupportedTransferCoding,
    RangeNotSatisfiable,
    SlowBody,
    Unavailable,
    NotFormed,
    NotReady,
    Overloaded,
    OutcomeUnknown,
    Storage,
    OutOfMemory,
    Internal,
}

/// The parts of a response that depend only on its problem type.
struct Metadata {
    status: StatusCode,
    /// The last part of the type's URN.
    name: &'static str,
    title: &'static str,
    /// The default next step.
    next: &'static str,
}

impl Kind {
    fn metadata(self) -> Metadata {
        use Kind::*;
        match self {
            BadKey => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-key",
                title: "Invalid key",
                next: "a key must be 1 to 4096 bytes, each literal or percent-encoded, such as %2F",
            },
            BadPath => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-path",
                title: "Invalid document path",
                next: "write /doc/KEY/NAME/NAME with each name in UTF-8, and a slash in a name or in the key as %2F",
            },
            BadQuery => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-query",
                title: "Invalid query string",
                next: "see docs/use/http.md or /openapi.json",
            },
            BadContext => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-context",
                title: "Invalid causal context",
                next: "GET the key again, and send the Henge-Context of that response, unchanged",
            },
            BadHeader => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-header",
                title: "Invalid header",
                next: "correct the header",
            },
            BadBody => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-body",
                title: "Invalid request body",
                next: "correct the body",
            },
            BadRequest => Metadata {
                status: StatusCode::BAD_REQUEST,
                name: "bad-request",
                title: "Invalid request",
                next: "correct the request",
            },
            Unauthorized => Metadata {
                status: StatusCode::UNAUTHORIZED,
                name: "unauthorized",
                title: "Authentication required",
                next: "send the header Authorization: Bearer TOKEN, with a token from henge token create or the peer's \
                       --client-token-file",
            },
            Forbidden => Metadata {
                status: StatusCode::FORBIDDEN,
                name: "forbidden",
                title: "The token does not allow this",
                next: "use a token with more rights; nothing was done",
            },
            Misdirected => Metadata {
                status: StatusCode::MISDIRECTED_REQUEST,
                name: "misdirected",
                title: "Host not allowed",
                next: "use localhost or an IP address, or add the name to the peer's --http-allowed-hosts",
            },
            UnknownRoute => Metadata {
                status: StatusCode::NOT_FOUND,
                name: "no-such-place",
                title: "Unknown route",
                next: "the routes are /kv/KEY, /doc/KEY/PATH, /keys, /batch/get, /batch/put, /batch/delete, /transact, /changes, \
                       /status, /overview, /cluster, /ring, /why/KEY, /serial/keys, /serial/queues, /serial/value, /metrics, \
                       /grant, /healthz, /readyz, /readyz/PORT and /openapi.json",
            },
            NotFound => Metadata {
                status: StatusCode::NOT_FOUND,
                name: "not-found",
                title: "Value not found",
                next: "PUT a value, or list keys with /keys?prefix=",
            },
            MethodNotAllowed => Metadata {
                status: StatusCode::METHOD_NOT_ALLOWED,
                name: "method-not-allowed",
                title: "Method not allowed",
                next: "use a method listed in the Allow header",
            },
            NotADocument => Metadata {
                status: StatusCode::CONFLICT,
                name: "not-a-document",
                title: "The value is not a document",
                next: "read it at /kv/KEY, or replace it by a document with PUT and Content-Type: application/json",
            },
            BelongsToS3 => Metadata {
                status: StatusCode::CONFLICT,
                name: "belongs-to-s3",
                title: "The key belongs to an S3 bucket",
                next: "delete it with an S3 client",
            },
            TooManySiblings => Metadata {
                status: StatusCode::CONFLICT,
                name: "too-many-siblings",
                title: "The write conflicts with other versions of the value",
                next: "GET the key and write again with that Henge-Context; if it shows siblings, PUT one value to replace them",
            },
            CursorGone => Metadata {
                status: StatusCode::GONE,
                name: "cursor-gone",
                title: "The cursor cannot be continued",
                next: "first drop the saved cursor, then empty your copy, and start again without a cursor",
            },
            LengthRequired => Metadata {
                status: StatusCode::LENGTH_REQUIRED,
                name: "length-required",
                title: "The request has no body",
                next: "send Content-Length (0 for an empty value), or Transfer-Encoding: chunked",
            },
            PreconditionFailed => Metadata {
                status: StatusCode::PRECONDITION_FAILED,
                name: "precondition-failed",
                title: "A precondition is false",
                next: "GET it without a precondition for the current value and ETag",
            },
            PreconditionRequired => Metadata {
                status: StatusCode::PRECONDITION_REQUIRED,
                name: "precondition-required",
                title: "The request must name the version that it changes",
                next: "GET the array, and send the ETag of that response in If-Match, or its Henge-Context; or send an \
                       Idempotency-Key, and no w",
            },
            NoPreconditions => Metadata {
                status: StatusCode::NOT_IMPLEMENTED,
                name: "no-preconditions",
                title: "The precondition is not supported",
                next: "send If-Match or If-None-Match with a PUT, PATCH or DELETE of one key",
            },
            IdempotencyKeyReused => Metadata {
                status: StatusCode::UNPROCESSABLE_ENTITY,
                name: "idempotency-key-reused",
                title: "The idempotency key belongs to another request",
                next: "use a new key for each write, and repeat a write exactly as it was first sent",
            },
            TooLarge => Metadata {
                status: StatusCode::PAYLOAD_TOO_LARGE,
                name: "too-large",
                title: "Size limit exceeded",
                next: "send less, or split it over several keys",
            },
            UnsupportedType => Metadata {
                status: StatusCode::UNSUPPORTED_MEDIA_TYPE,
                name: "unsupported-type",
                title: "Unsupported media type",
                next: "send the body with the right Content-Type",
            },
            UnsupportedTransferCoding => Metadata {
                status: StatusCode::NOT_IMPLEMENTED,
                name: "unsupported-transfer-coding",
                title: "The transfer coding is not supported",
                next: "send the body with Content-Length, or with Transfer-Encoding: chunked alone",
            },
            RangeNotSatisfiable => Metadata {
                status: StatusCode::RANGE_NOT_SATISFIABLE,
                name: "range-not-satisfiable",
                title: "Range not satisfiable",
                next: "see the Content-Range header for the length of the value",
            },
            SlowBody => Metadata {
                status: StatusCode::REQUEST_TIMEOUT,
                name: "slow-body",
                title: "The body did not arrive in time",
                next: "send it again; nothing was done",
            },
            Unavailable => Metadata {
                status: StatusCode::SERVICE_UNAVAILABLE,
                name: "unavailable",
                title: "Too few replicas can be reached",
                next: "try again, or use r=one or w=one for weaker consistency",
            },
            NotFormed => Metadata {
                status: StatusCode::SERVICE_UNAVAILABLE,
                name: "not-formed",
                title: "This peer belongs to no cluster yet",
                next: "restart a member that has lost its data with --replace; otherwise run henge form or henge cluster join",
            },
            NotReady => Metadata {
                status: StatusCode::SERVICE_UNAVAILABLE,
                name: "not-ready",
                title: "This peer is not ready",
                next: "send requests to another peer meanwhile",
            },
            Overloaded => Metadata {
                status: StatusCode::SERVICE_UNAVAILABLE,
                name: "overloaded",
                title: "This peer is overloaded",
                next: "try again after the Retry-After delay; nothing was done",
            },
            OutcomeUnknown => Metadata {
                status: StatusCode::GATEWAY_TIMEOUT,
                name: "outcome-unknown",
                title: "The write may or may not take effect",
                next: "repeat the request if it has an Idempotency-Key; without one, a repetition is a new write, so GET the key \
                       to check",
            },
            Storage => Metadata {
                status: StatusCode::INSUFFICIENT_STORAGE,
                name: "storage",
                title: "The peer's disk is full or failing",
                next: "try another peer, and check this peer's /status and log",
            },
            OutOfMemory => Metadata {
                status: StatusCode::INSUFFICIENT_STORAGE,
                name: "out-of-memory",
                title: "The peer has no memory left for new keys",
                next: "start it with a larger --memory, remove keys, or spread the data over more peers",
            },
            Internal => Metadata {
                status: StatusCode::INTERNAL_SERVER_ERROR,
                name: "internal",
                title: "Internal error",
                next: "check the peer's log and report the bug",
            },
        }
    }
}

/// An error response.
#[derive(Debug)]
pub(super) struct Problem {
    kind: Kind,
    detail: String,
    next: Option<String>,
    /// The index of a transaction's operation whose condition was false.
    operation: Option<usize>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Problem {
    pub(super) fn new(kind: Kind, detail: impl Into<String>) -> Problem {
        Problem { kind, detail: detail.into(), next: None, operation: None, headers: Vec::new() }
    }

    /// Overrides the default next step.
    pub(super) fn next(mut self, next: impl Into<String>) -> Problem {
        self.next = Some(next.into());
        self
    }

    /// Overrides the next step after a write whose outcome is unknown.
    pub(super) fn next_if_unknown(self, next: &str) -> Problem {
        if self.kind == Kind::OutcomeUnknown { self.next(next) } else { self }
    }

    /// Attributes the rejection of a whole batch to entry `number` (one-based).
    pub(super) fn in_entry(mut self, number: usize) -> Problem {
        self.detail = format!("entry {number}: {}; no entry was processed", self.detail);
        self
    }

    /// Attributes the failure of a transaction to the operation with this index.
    pub(super) fn in_operation(mut self, index: usize) -> Problem {
        self.detail = format!("the condition of the operation at index {index} is false: {}; nothing was written", self.detail);
        self.operation = Some(index);
        self.next("read the keys again, and decide on their current values and ETags")
    }

    pub(super) fn with(mut self, name: HeaderName, value: HeaderValue) -> Problem {
        self.headers.push((name, value));
        self
    }

    pub(super) fn retry_after(self, seconds: u32) -> Problem {
        self.with(RETRY_AFTER, seconds.into())
    }

    /// Closes the connection, which cannot be reused if the rest of the request is unread.
    pub(super) fn closing(self) -> Problem {
        self.with(CONNECTION, HeaderValue::from_static("close"))
    }

    pub(super) fn status(&self) -> StatusCode {
        self.kind.metadata().status
    }

    /// The response body.
    pub(super) fn body(&self) -> ProblemBody {
        let Metadata { status, name, title, next } = self.kind.metadata();
        ProblemBody {
            kind: format!("urn:henge:problem:{name}"),
            title,
            status: status.as_u16(),
            detail: self.detail.clone(),
            next: self.next.clone().unwrap_or_else(|| next.to_string()),
            operation: self.operation,
        }
    }
}

/// A problem body: the RFC 9457 members, followed by the extensions.
#[derive(Serialize, Debug)]
pub(super) struct ProblemBody {
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    status: u16,
    detail: String,
    next: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<usize>,
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = json_response(self.status(), &self.body());
        response.headers_mut().extend(self.headers);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}

impl From<NoRoom> for Problem {
    fn from(error: NoRoom) -> Problem {
        Failure::from(error).into()
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        let kind = match failure.kind {
            _ if failure.is_permission_denied() => Kind::Forbidden,
            _ if failure.reason == Some(FailureReason::NotADocument) => Kind::NotADocument,
            FailureKind::BadRequest => Kind::BadRequest,
            FailureKind::TooLarge => Kind::TooLarge,
            FailureKind::BadContext => Kind::BadContext,
            FailureKind::TooManySiblings => Kind::TooManySiblings,
            FailureKind::Unavailable => Kind::Unavailable,
            FailureKind::Unknown => Kind::OutcomeUnknown,
            FailureKind::Overloaded => Kind::Overloaded,
            FailureKind::NotFormed => Kind::NotFormed,
            FailureKind::Storage => Kind::Storage,
            FailureKind::OutOfMemory => Kind::OutOfMemory,
        };

        let problem = Problem::new(kind, failure.message);
        match problem.status() {
            // `Retry-After` is in seconds.
            StatusCode::SERVICE_UNAVAILABLE => problem.retry_after(failure.retry_after_ms.div_ceil(1_000).max(1)),
            _ => problem,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_rounded_up_to_seconds() {
        for (ms, seconds) in [(0, "1"), (50, "1"), (1_000, "1"), (1_001, "2")] {
            let failure = Failure::new(FailureKind::Overloaded, "busy").retry_after(ms);
            let response = Problem::from(failure).into_response();
            assert_eq!(response.status(), 503);
            assert_eq!(response.headers()[RETRY_AFTER], seconds);
        }
    }

    #[test]
    fn every_failure_of_the_coordinator_has_its_status() {
        use FailureKind::*;
        let statuses =
            [BadRequest, TooLarge, BadContext, TooManySiblings, Unavailable, Unknown, Overloaded, NotFormed, Storage, OutOfMemory]
                .map(|kind| Problem::from(Failure::new(kind, "")).status().as_u16());
        assert_eq!(statuses, [400, 413, 400, 409, 503, 504, 503, 503, 507, 507]);
    }
}
