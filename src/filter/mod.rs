//! Conditions on the fields of a document, such as `total>=100`, and the order of the documents by one field.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod diagnosis;
mod field;
mod parse;
mod projection;
mod ranges;
#[cfg(test)]
mod tests;

pub(crate) use diagnosis::Diagnosis;
pub use projection::Projection;

#[cfg(feature = "server")]
use crate::broken::mutant;
use crate::limits::{FILTER_CONDITIONS_MAX, FILTER_OPERANDS_MAX};
use crate::message::folders::Direction;
use crate::message::{Conflict, Found, Value};
use crate::vclock::terms::Scalar;
use crate::vclock::{Path, json_text};
use field::Field;
use serde_json::value::RawValue;
use std::cmp::Ordering;

/// How [`Scan::filter`](crate::Scan::filter) compares a field with a value. Numbers compare by their exact value, and strings by
/// their bytes. A field of another type is only `NotEqual`, and a missing one meets no comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// The field equals one of up to 100 values, which are given as a list.
    In,
    /// The field is an array or a set with this member.
    Has,
}

/// Conditions that must all hold, and an order. The default has neither.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    conditions: Vec<Condition>,
    /// The condition that a document has a place in the order.
    order: Option<Condition>,
}

#[derive(Clone, Debug)]
struct Condition {
    path: Path,
    test: Test,
}

#[derive(Clone, Debug)]
enum Test {
    /// Only [`Comparison::In`] has other than one operand.
    Compare(Comparison, Vec<Scalar>),
    Exists,
    Missing,
    IsScalar,
}

/// Why a condition was refused.
#[derive(Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FilterError {
    #[error("a filter has at most {FILTER_CONDITIONS_MAX} conditions")]
    TooManyConditions,
    /// `position` counts characters from 1.
    #[error("at character {position}, {reason}")]
    Malformed { position: usize, reason: String },
    #[error("expected a JSON number, a string in double quotes, true, false or null")]
    NotAScalar,
    #[error(r#"expected a JSON array of at most {FILTER_OPERANDS_MAX} numbers, strings, booleans or nulls, such as ["a","b"]"#)]
    NotAList,
    #[error("true, false and null have no order, so compare them with = or !=")]
    Unordered,
}

impl Filter {
    /// Adds a condition, which compares the field at a path with JSON text.
    pub(crate) fn add(&mut self, path: Path, comparison: Comparison, json: &str) -> Result<(), FilterError> {
        let json = serde_json::from_str(json).ok().map(RawValue::get);
        let operands = if comparison == Comparison::In {
            let elements = json.and_then(|json| json_text::elements(json.as_bytes()));
            let elements = elements.filter(|elements| elements.len() <= FILTER_OPERANDS_MAX);
            elements.and_then(|elements| elements.into_iter().map(Scalar::of).collect()).ok_or(FilterError::NotAList)?
        } else {
            vec![json.and_then(Scalar::of).ok_or(FilterError::NotAScalar)?]
        };

        if comparison.is_bound() && matches!(operands[..], [Scalar::Null | Scalar::Bool(_)]) {
            return Err(FilterError::Unordered);
        }
        self.push(path, Test::Compare(comparison, operands))
    }

    /// Adds the condition that there is a field at a path, or that there is none.
    pub(crate) fn add_presence(&mut self, path: Path, exists: bool) -> Result<(), FilterError> {
        self.push(path, if exists { Test::Exists } else { Test::Missing })
    }

    fn push(&mut self, path: Path, test: Test) -> Result<(), FilterError> {
        if self.conditions.len() == FILTER_CONDITIONS_MAX {
            return Err(FilterError::TooManyConditions);
        }
        self.conditions.push(Condition { path, test });
        Ok(())
    }

    /// Orders the documents by the scalar at a path, and leaves out those that have none there.
    pub fn order_by(&mut self, path: Path) {
        self.order = Some(Condition { path, test: Test::IsScalar });
    }

    pub(crate) fn has_order(&self) -> bool {
        self.order.is_some()
    }

    /// True if every key passes, in the order of the keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.all_conditions().next().is_none()
    }

    fn all_conditions(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().chain(&self.order)
    }

    /// Tests the whole value of a key. A condition holds if any sibling at its path meets it. But one sibling must meet all the bounds
    /// of a path, and of several whole objects, one must meet all the conditions on their fields.
    pub fn matches(&self, found: &Found) -> bool {
        let holds = |condition: &Condition| {
            let meets =
                |field| if condition.is_bound() { self.is_within_bounds(&condition.path, field) } else { condition.accepts(field) };
            Field::siblings(found, &condition.path).into_iter().any(meets)
        };
        let mut wholes = found.conflicts.iter().filter_map(|conflict| self.matching_wholes(conflict));
        self.all_conditions().all(holds) && wholes.all(|(_, values)| !values.is_empty())
    }

    /// The test of a write, which would supersede the siblings that a query merely shows. So each of them must meet each condition.
    #[cfg(feature = "server")]
    pub(crate) fn holds_in_all_siblings(&self, value: Option<&Value>, conflicts: &[Conflict]) -> bool {
        self.conditions.iter().all(|condition| {
            let mut fields = Field::siblings_in(value, conflicts, &condition.path).into_iter();
            mutant!(GuardTakesAnySibling, return fields.any(|field| condition.accepts(field)));
            fields.all(|field| condition.accepts(field))
        })
    }

    fn is_within_bounds(&self, path: &Path, field: Field<'_>) -> bool {
        self.conditions.iter().filter(|other| other.is_bound() && other.path == *path).all(|bound| bound.accepts(field))
    }

    /// If a conflict has several whole objects: its path, and its siblings that meet all conditions on their fields.
    fn matching_wholes<'a>(&self, conflict: &'a Conflict) -> Option<(Path, Vec<&'a Value>)> {
        let is_object = |value: &&Value| matches!(value, Value::Json(json) if json.starts_with(b"{"));
        conflict.values.iter().filter(is_object).nth(1)?;
        let path = Path::parse(&conflict.path).ok()?;

        let meets_all = |value: &&Value| {
            let mut inner = self.all_conditions().filter(|condition| path.contains(&condition.path));
            inner.all(|condition| condition.accepts(Field::in_value(value, &path, &condition.path)))
        };
        let values = conflict.values.iter().filter(meets_all).collect();
        Some((path, values))
    }

    /// The [term](Scalar::term) by which a value is ordered, which is empty without an order. `None` unless the value matches.
    pub(crate) fn term_if_matching(&self, found: &Found, direction: Direction) -> Option<Vec<u8>> {
        if !self.matches(found) {
            return None;
        }
        let Some(Condition { path, .. }) = &self.order else { return Some(Vec::new()) };

        let terms = self.deciding_siblings(found, path).into_iter().filter_map(Field::scalar).map(|scalar| scalar.term());
        if direction == Direction::Forward { terms.min() } else { terms.max() }
    }

    /// The siblings at the order's path that meet the conditions. If it takes several to meet them all, those within the bounds.
    fn deciding_siblings<'a>(&self, found: &'a Found, path: &Path) -> Vec<Field<'a>> {
        let wholes = found.conflicts.iter().filter_map(|conflict| self.matching_wholes(conflict)).find(|(at, _)| at.contains(path));
        if let Some((at, values)) = wholes {
            return values.into_iter().map(|value| Field::in_value(value, &at, path)).collect();
        }

        let mut fields = Field::siblings(found, path);
        let meets_all = |field: &Field<'_>| self.all_conditions().all(|other| other.path != *path || other.accepts(*field));
        if fields.iter().any(meets_all) {
            fields.retain(meets_all);
        } else {
            fields.retain(|field| self.is_within_bounds(path, *field));
        }
        fields
    }
}

impl Condition {
    fn is_bound(&self) -> bool {
        matches!(self.test, Test::Compare(comparison, _) if comparison.is_bound())
    }

    fn accepts(&self, field: Field<'_>) -> bool {
        match (&self.test, field) {
            (_, Field::Bytes) => false,
            (test, Field::Missing) => matches!(test, Test::Missing),
            (Test::Missing, _) => false,
            (Test::Exists, _) => true,
            (Test::IsScalar, _) => field.scalar().is_some(),
            (Test::Compare(Comparison::Has, operands), _) => field.members().iter().any(|member| operands.contains(member)),
            (Test::Compare(comparison, operands), _) => {
                let scalar = field.scalar();
                operands.iter().any(|operand| comparison.accepts(scalar.as_ref().and_then(|scalar| scalar.compare(operand))))
            }
        }
    }
}

impl Comparison {
    fn is_bound(self) -> bool {
        matches!(self, Comparison::Less | Comparison::LessOrEqual | Comparison::Greater | Comparison::GreaterOrEqual)
    }

    /// `order` is `None` if the two values differ, but have no order.
    fn accepts(self, order: Option<Ordering>) -> bool {
        match self {
            Comparison::Equal | Comparison::In | Comparison::Has => order == Some(Ordering::Equal),
            Comparison::NotEqual => order != Some(Ordering::Equal),
            Comparison::Less => order.is_some_and(Ordering::is_lt),
            Comparison::LessOrEqual => order.is_some_and(Ordering::is_le),
            Comparison::Greater => order.is_some_and(Ordering::is_gt),
            Comparison::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        }
    }
}
