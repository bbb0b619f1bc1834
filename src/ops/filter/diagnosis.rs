//! Explains why a filter matches nothing, if the documents never have a field of the type that it tests.

use super::field::Field;
use super::scalar::Scalar;
use super::{Comparison, Condition, Filter, Test};
use crate::message::Found;
use crate::vclock::{Path, json_text};

/// The types of the fields that a scan has found at the paths of its filter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnosis {
    /// The number of those values.
    pub examined: usize,
    /// The best finding for each condition. Empty before the first value.
    findings: Vec<Finding>,
}

/// How near a value comes to meeting a condition, from far to near.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Finding {
    Bytes,
    Missing,
    /// The value has this path instead.
    OtherCase(String),
    OtherType(Type),
    /// The field is an array or a set of this type.
    OtherMembers(Type),
    RightType,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Type {
    Null,
    Object,
    Bool,
    Number,
    String,
    Array,
}

impl Diagnosis {
    /// Takes a value into account. That costs nothing once each condition has met its type.
    pub fn observe(&mut self, filter: &Filter, found: &Found) {
        self.findings.resize(filter.all_conditions().count(), Finding::Bytes);
        for (best, condition) in self.findings.iter_mut().zip(filter.all_conditions()) {
            if *best != Finding::RightType {
                let findings = Field::siblings(found, &condition.path).into_iter().map(|field| condition.judge(found, field));
                *best = findings.fold(best.clone(), Finding::max);
            }
        }
    }

    /// Adds the diagnosis of another page of the same scan.
    pub fn merge(&mut self, other: Diagnosis) {
        self.examined += other.examined;
        self.findings.resize(self.findings.len().max(other.findings.len()), Finding::Bytes);
        for (best, finding) in self.findings.iter_mut().zip(other.findings) {
            *best = finding.max(best.clone());
        }
    }

    /// Says which condition no value could meet, and what to do about it. `has_more` is true if the scan has not ended.
    pub fn note(&self, filter: &Filter, has_more: bool) -> Option<String> {
        let (finding, condition) =
            self.findings.iter().zip(filter.all_conditions()).find(|(finding, _)| **finding != Finding::RightType)?;
        let path = condition.path.to_text();
        let place = if path.is_empty() { "as its whole value".to_string() } else { format!("at {path}") };
        let explanation = match finding {
            Finding::Bytes => {
                "is a document: they were stored as bytes. Put them as JSON of at most 1 MiB, for example at /doc".to_string()
            }
            Finding::OtherCase(other) => format!("has {path}, but some have {other}. Paths are case-sensitive"),
            Finding::OtherType(seen) => {
                format!("has {} {place}, but some have {}. {}", condition.wanted(), seen.name(), condition.remedy(*seen))
            }
            Finding::OtherMembers(seen) => {
                format!("has a member of that type {place}, but some have {} as a member. {}", seen.name(), type_remedy(*seen))
            }
            Finding::Missing | Finding::RightType => format!("has {path}. Check the path and the prefix"),
        };
        let caveat = if has_more { ". The scan has not ended, and later values may differ" } else { "" };
        Some(format!("none of the values that were examined ({}) {explanation}{caveat}", self.examined))
    }
}

impl Condition {
    fn judge(&self, found: &Found, field: Field<'_>) -> Finding {
        let seen = match field {
            Field::Bytes => return Finding::Bytes,
            _ if matches!(self.test, Test::Missing) => return Finding::RightType,
            Field::Missing => return in_other_case(found, &self.path).map_or(Finding::Missing, Finding::OtherCase),
            Field::Json(json) if json.starts_with('{') => Type::Object,
            Field::Json(_) | Field::Set(_) => field.scalar().as_ref().map_or(Type::Array, Type::of),
        };

        let Test::Compare(comparison, operands) = &self.test else {
            return if self.accepts(field) { Finding::RightType } else { Finding::OtherType(seen) };
        };
        // A field of any type may be null in other documents.
        let is_wanted =
            |seen| operands.is_empty() || operands.iter().any(|operand| [seen, Type::Null].contains(&Type::of(operand)));
        match comparison {
            Comparison::Has if seen == Type::Array => {
                let types = Vec::from_iter(field.members().iter().map(Type::of));
                let other = types.first().filter(|_| !types.iter().copied().any(is_wanted));
                other.map_or(Finding::RightType, |seen| Finding::OtherMembers(*seen))
            }
            Comparison::Has => Finding::OtherType(seen),
            _ if *comparison == Comparison::NotEqual || is_wanted(seen) => Finding::RightType,
            _ => Finding::OtherType(seen),
        }
    }

    fn wanted(&self) -> &'static str {
        match &self.test {
            Test::Compare(Comparison::Has, _) => "an array or a set",
            Test::Compare(_, operands) if let [first, ..] = &operands[..] => Type::of(first).name(),
            _ => "a scalar to order by",
        }
    }

    fn remedy(&self, seen: Type) -> &'static str {
        match (&self.test, seen) {
            (_, Type::Null) => "It is null wherever it exists",
            (_, Type::Object) => "Name a field inside it",
            (Test::Compare(Comparison::Has, _), _) => "Test it with = instead of `has`",
            (Test::Compare(..), Type::Array) => "Test its members with `has`",
            (_, Type::Array) => "Order by one element, such as the one at index 0",
            _ => type_remedy(seen),
        }
    }
}

fn type_remedy(seen: Type) -> &'static str {
    match seen {
        Type::String => {
            "Compare with a string in double quotes, or store another type: HSET stores strings, and so does `henge load` for the \
             columns of a CSV file that --parse does not name"
        }
        _ => "Compare with a value of that type, without quotes",
    }
}

impl Type {
    fn of(scalar: &Scalar) -> Type {
        match scalar {
            Scalar::Null => Type::Null,
            Scalar::Bool(_) => Type::Bool,
            Scalar::Number(_) => Type::Number,
            Scalar::String(_) => Type::String,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Type::Null => "null",
            Type::Object => "an object",
            Type::Bool => "a boolean",
            Type::Number => "a number",
            Type::String => "a string",
            Type::Array => "an array or a set",
        }
    }
}

/// The text of a path in the value that differs from this one only in the case of its letters.
fn in_other_case(found: &Found, path: &Path) -> Option<String> {
    let Field::Json(mut json) = Field::in_value(found.value.as_ref()?, &Path::ROOT, &Path::ROOT) else { return None };
    let mut names = Vec::new();
    for wanted in path.segments().map(|name| name.to_lowercase()) {
        let (name, text) = json_text::members(json.as_bytes())?.into_iter().find(|(name, _)| name.to_lowercase() == wanted)?;
        names.push(name);
        json = text;
    }
    Path::from_segments(names).ok().map(|path| path.to_text())
}
