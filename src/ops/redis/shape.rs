//! Transactions on a document whose operations depend on its shape.
//!
//! A type check in a prior read could be stale, and the write would then replace a value of another type. So the command assumes a
//! shape and makes it a condition of its transaction. If that is false, the transaction reports the actual shape.

use super::backend::RedisBackend;
use super::database::Database;
use super::response::{Response, wrong_type};
use crate::message::{Condition, Detail, Found, KeyOperation, Transaction, Value, ValueType};
use crate::ops::{Backend, Part, unexpected_reply};
use bytes::Bytes;

/// The root of a document.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shape {
    /// The key does not exist.
    Missing,
    Object,
    /// An array or a scalar.
    Leaf,
}

/// The result of [`Shape::transact`].
pub(super) enum Attempt {
    /// With the [number](crate::message::KeyResult::number) of the last operation.
    Applied(Option<i64>),
    /// The operation with this index has a false condition. Nothing was written.
    Unmet(usize),
    /// The document has this shape instead. Nothing was written.
    OtherShape(Shape),
}

impl Shape {
    /// `-WRONGTYPE` for a value that is not a document.
    pub(super) fn of(found: Option<&Found>) -> Result<Shape, Response> {
        match found.map(|found| found.value.as_ref()) {
            None => Ok(Shape::Missing),
            Some(Some(value)) if value.is_sorted_set() => Err(wrong_type()),
            Some(Some(Value::Json(json))) => Ok(if json.starts_with(b"{") { Shape::Object } else { Shape::Leaf }),
            Some(_) => Err(wrong_type()),
        }
    }

    /// Runs the operations as one transaction, if the key has this shape.
    pub(super) async fn transact(
        self,
        db: &Database<impl RedisBackend>,
        key: &Bytes,
        operations: Vec<KeyOperation>,
    ) -> Result<Attempt, Response> {
        let conditions = match self {
            Shape::Missing => vec![Condition::Absent],
            Shape::Object => vec![Condition::HasType(ValueType::Map)],
            Shape::Leaf => vec![Condition::HasType(ValueType::String), Condition::NotACounter],
        };

        // A condition on the root would read all of a large document.
        let sample = Part::SUMMARY.of(key).returning_value();
        let guard = KeyOperation { conditions, last_writer_wins: true, ..sample };

        let outcome = db
            .transact(Transaction::new([guard].into_iter().chain(operations)).accepting_abridged().with_detail(Detail::FailedValue))
            .await?;
        match &outcome.results[..] {
            [.., last] if outcome.succeeded() => Ok(Attempt::Applied(last.number)),
            [] => Err(unexpected_reply().into()),
            [guard] => Ok(Attempt::OtherShape(Shape::of(guard.previous.as_ref())?)),
            [_, _, earlier @ ..] => Ok(Attempt::Unmet(earlier.len())),
        }
    }
}
