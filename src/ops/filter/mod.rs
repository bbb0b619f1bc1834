//! Conditions on the fields of a document, such as `total>=100`.

mod number;
mod parse;
#[cfg(test)]
mod tests;

use crate::broken::mutant;
use crate::limits::FILTER_CONDITIONS_MAX;
use crate::message::{Conflict, Found, Value};
use crate::vclock::{Path, json_text};
use number::Number;
use serde_json::value::RawValue;
use std::cmp::Ordering;

/// How [`Scan::filter`](crate::Scan::filter) compares a field with a value. Numbers compare by their exact value, and strings by
/// their bytes. A field of another type is only `NotEqual`, and a missing one meets no condition.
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
}

/// Conditions that must all hold. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Filter(Vec<FieldCondition>);

#[derive(Clone, Debug)]
struct FieldCondition {
    path: Path,
    comparison: Comparison,
    operand: Scalar,
}

#[derive(Clone, PartialEq, Debug)]
enum Scalar {
    Null,
    Bool(bool),
    Number(Number),
    String(String),
}

/// Why a condition was refused.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum FilterError {
    #[error("a filter has at most {FILTER_CONDITIONS_MAX} conditions")]
    TooManyConditions,
    /// `position` counts characters from 1.
    #[error("at character {position}, {reason}")]
    Malformed { position: usize, reason: String },
    #[error("expected a JSON number, a string in double quotes, true, false or null")]
    NotAScalar,
    #[error("true, false and null have no order, so compare them with = or !=")]
    Unordered,
}

impl Filter {
    /// Adds a condition, which compares the field at a path with the JSON text of a scalar.
    pub(crate) fn add(&mut self, path: Path, comparison: Comparison, json: &str) -> Result<(), FilterError> {
        if self.0.len() == FILTER_CONDITIONS_MAX {
            return Err(FilterError::TooManyConditions);
        }

        let raw: &RawValue = serde_json::from_str(json).map_err(|_| FilterError::NotAScalar)?;
        let operand = Scalar::of(raw.get()).ok_or(FilterError::NotAScalar)?;
        if matches!(operand, Scalar::Null | Scalar::Bool(_)) && !matches!(comparison, Comparison::Equal | Comparison::NotEqual) {
            return Err(FilterError::Unordered);
        }
        self.0.push(FieldCondition { path, comparison, operand });
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Tests the whole value of a key. A condition holds if any sibling at its path meets it, but of several whole objects, one must
    /// meet all the conditions on their fields.
    pub fn matches(&self, found: &Found) -> bool {
        let holds_in_one = |conflict: &Conflict| {
            let is_object = |value: &&Value| matches!(value, Value::Json(json) if json.starts_with(b"{"));
            let Ok(path) = Path::parse(&conflict.path) else { return true };
            let meets_all =
                |value| self.0.iter().all(|condition| !path.contains(&condition.path) || condition.holds_in(value, &path));
            conflict.values.iter().filter(is_object).count() < 2 || conflict.values.iter().any(meets_all)
        };
        self.0.iter().all(|condition| condition.holds_for(found)) && found.conflicts.iter().all(holds_in_one)
    }
}

impl FieldCondition {
    fn holds_for(&self, found: &Found) -> bool {
        if found.value.as_ref().is_some_and(|value| self.holds_in(value, &Path::ROOT)) {
            return true;
        }

        // That value omits the paths that have siblings.
        mutant!(FilterIgnoresSiblings, return false);
        found.conflicts.iter().any(|conflict| match Path::parse(&conflict.path) {
            Ok(path) if path.contains(&self.path) => conflict.values.iter().any(|value| self.holds_in(value, &path)),
            _ => false,
        })
    }

    /// `value` is at `ancestor` of the condition's path.
    fn holds_in(&self, value: &Value, ancestor: &Path) -> bool {
        let json = match value {
            Value::Json(json) | Value::Counter(json) => &json[..],
            // A set appears in its document as an array.
            Value::Set(_) => b"[]",
            Value::Bytes(_) | Value::Typed(_) => return false,
        };
        let Ok(json) = str::from_utf8(json) else { return false };
        let field = self.path.segments_below(ancestor).iter().try_fold(json, |json, name| child(json, name));
        field.is_some_and(|field| self.comparison.accepts(Scalar::of(field).and_then(|field| field.compare(&self.operand))))
    }
}

/// The text of an object's member or an array's element.
fn child<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    match json.as_bytes().first()? {
        b'{' => json_text::members(json.as_bytes())?.remove(name),
        b'[' => {
            let index: usize = name.parse().ok().filter(|index: &usize| index.to_string() == name)?;
            json_text::elements(json.as_bytes())?.get(index).copied()
        }
        _ => None,
    }
}

impl Comparison {
    /// `order` is `None` if the two values differ, but have no order.
    fn accepts(self, order: Option<Ordering>) -> bool {
        match self {
            Comparison::Equal => order == Some(Ordering::Equal),
            Comparison::NotEqual => order != Some(Ordering::Equal),
            Comparison::Less => order.is_some_and(Ordering::is_lt),
            Comparison::LessOrEqual => order.is_some_and(Ordering::is_le),
            Comparison::Greater => order.is_some_and(Ordering::is_gt),
            Comparison::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        }
    }
}

impl Scalar {
    /// `None` for an object or an array. Requires: the text is valid JSON, without surrounding spaces.
    fn of(json: &str) -> Option<Scalar> {
        match json.as_bytes().first()? {
            b'{' | b'[' => None,
            b'n' => Some(Scalar::Null),
            b't' | b'f' => Some(Scalar::Bool(json == "true")),
            b'"' => serde_json::from_str(json).ok().map(Scalar::String),
            _ => Some(Scalar::Number(Number::of(json))),
        }
    }

    fn compare(&self, other: &Scalar) -> Option<Ordering> {
        match (self, other) {
            (Scalar::Number(one), Scalar::Number(other)) => Some(one.compare(other)),
            (Scalar::String(one), Scalar::String(other)) => Some(one.cmp(other)),
            _ => (self == other).then_some(Ordering::Equal),
        }
    }
}
