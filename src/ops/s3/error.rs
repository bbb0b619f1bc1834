//! The errors of S3.

use crate::message::{Failure, FailureKind};

/// A write that fails with any code but [`Code::InternalError`] has had no effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{code:?}: {message}")]
pub struct Error {
    pub code: Code,
    pub message: String,
}

/// The names are those of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    AccessDenied,
    AccessForbidden,
    AuthorizationHeaderMalformed,
    AuthorizationQueryParametersError,
    BadDigest,
    BadRequest,
    BucketAlreadyOwnedByYou,
    BucketNotEmpty,
    ConditionalRequestConflict,
    EntityTooLarge,
    EntityTooSmall,
    IncompleteBody,
    InsufficientStorage,
    InternalError,
    InvalidAccessKeyId,
    InvalidArgument,
    InvalidBucketName,
    InvalidDigest,
    InvalidPart,
    InvalidPartNumber,
    InvalidPartOrder,
    InvalidPolicyDocument,
    InvalidRange,
    InvalidRequest,
    InvalidStorageClass,
    InvalidTag,
    InvalidToken,
    InvalidURI,
    KeyTooLongError,
    MalformedPOSTRequest,
    MalformedPolicy,
    MalformedXML,
    MaxMessageLengthExceeded,
    MaxPostPreDataLengthExceededError,
    MetadataTooLarge,
    MethodNotAllowed,
    MissingContentLength,
    NoSuchBucket,
    NoSuchBucketPolicy,
    NoSuchCORSConfiguration,
    NoSuchKey,
    NoSuchLifecycleConfiguration,
    NoSuchTagSet,
    NoSuchUpload,
    NotImplemented,
    ObjectLockConfigurationNotFoundError,
    OperationAborted,
    PreconditionFailed,
    RequestTimeTooSkewed,
    RequestTimeout,
    ServerSideEncryptionConfigurationNotFoundError,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    SlowDown,
    XAmzContentSHA256Mismatch,
}

impl Code {
    pub fn because(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        let code = match failure.kind {
            _ if failure.is_permission_denied() => Code::AccessDenied,
            FailureKind::BadRequest | FailureKind::BadContext | FailureKind::TooManySiblings => Code::InvalidRequest,
            FailureKind::TooLarge => Code::EntityTooLarge,
            FailureKind::Unavailable | FailureKind::NotFormed => Code::ServiceUnavailable,
            FailureKind::Overloaded => Code::SlowDown,
            FailureKind::Unknown => Code::InternalError,
            FailureKind::Storage | FailureKind::OutOfMemory => Code::InsufficientStorage,
        };
        code.because(failure.message)
    }
}
