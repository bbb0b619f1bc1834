//! The limits of a collection that is stored as a document. Serial databases have none.

use crate::coordinator::DraftError;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX, PATH_BYTES_MAX};
use crate::message::operation::Operation;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::Response;
use crate::vclock::{DocumentError, Path, element_text};
use bytes::Bytes;
use std::fmt::Display;

/// The peer would refuse the same operations, but only after encoding all of one while other requests wait.
#[inline]
pub(crate) fn check(operation: &Operation) -> Result<(), Response> {
    match operation {
        Operation::AddMembers(names) if names.len() > DOCUMENT_LEAVES_MAX => Err(refusal(DraftError::TooManyMembers(names.len()))),
        Operation::SetFields(fields) => {
            check_names(fields.keys())?;
            let bytes = 1 + operation.bytes(r#""":"","#.len());
            if bytes > DOCUMENT_BYTES_MAX { Err(refusal(DocumentError::TooLarge { bytes })) } else { Ok(()) }
        }
        Operation::CreateField(field) | Operation::AddFloatToField(field) => check_names([&field.name]),
        Operation::AddToField(name, _) => check_names([name]),
        Operation::SetScores(_) | Operation::SetScoresIf(..) if operation.bytes(0) > DOCUMENT_BYTES_MAX => {
            Err(refusal(format_args!(
                "a sorted set has at most {DOCUMENT_LEAVES_MAX} members and {DOCUMENT_BYTES_MAX} bytes: split it across several keys"
            )))
        }
        Operation::SetScores(scores) => check_names(scores.keys()),
        Operation::SetScoresIf(_, scores) => check_names(scores.iter().map(|(name, _)| name)),
        _ => Ok(()),
    }
}

fn check_names<'a>(names: impl IntoIterator<Item = &'a Bytes>) -> Result<(), Response> {
    // Escaping little more than doubles a name.
    if names.into_iter().all(|name| name.len() < PATH_BYTES_MAX / 4 || Path::ROOT.push(&element_text(name)).is_ok()) {
        return Ok(());
    }
    Err(refusal(format_args!("a field or member must be under {PATH_BYTES_MAX} bytes, or about half that if it is not UTF-8")))
}

fn refusal(reason: impl Display) -> Response {
    ErrorCode::Generic.sharded_limit(reason)
}
