//! Explains why a filter matches nothing, if the documents never have a field of the type that it tests.

use super::field::Field;
use super::{Comparison, Condition, Filter, Test};
use crate::message::Found;
use crate::message::query::{IndexState, Statistics};
use crate::vclock::terms::{Rank, Ranks, Scalar};
use crate::vclock::{Path, json_text};

/// The types of the fields that a scan has found at the paths of its filter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnosis {
    /// The number of values that have been read.
    pub examined: usize,
    /// True once a key has matched, which leaves nothing to explain.
    pub has_match: bool,
    /// The number of keys in the indexes that have been consulted.
    indexed: u64,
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

    /// Takes the types in the indexes into account.
    pub fn observe_indexes(&mut self, filter: &Filter, statistics: &Statistics) {
        for (number, (condition, index)) in filter.all_conditions().zip(&statistics.indexes).enumerate() {
            if index.state == IndexState::Ready && statistics.keys > 0 {
                self.indexed = statistics.keys;
                self.findings.resize(filter.all_conditions().count(), Finding::Bytes);
                let finding = index.ranks.map_or(Finding::RightType, |ranks| condition.judge_ranks(ranks));
                self.findings[number] = finding.max(self.findings[number].clone());
            }
        }
    }

    /// True if an index lacks a path, and no value has been read that would show why.
    pub fn needs_sample(&self) -> bool {
        self.examined == 0 && self.findings.contains(&Finding::Bytes)
    }

    /// Adds the diagnosis of another page of the same scan.
    pub fn merge(&mut self, other: Diagnosis) {
        self.examined += other.examined;
        self.has_match |= other.has_match;
        self.indexed = self.indexed.max(other.indexed);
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
        let is_typed = matches!(finding, Finding::OtherType(_) | Finding::OtherMembers(_));
        let examined = if is_typed { self.indexed.max(self.examined as u64) } else { self.examined as u64 };
        (examined > 0 && !self.has_match)
            .then(|| format!("none of the values that were examined ({examined}) {explanation}{caveat}"))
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
        self.judge_type(seen, || field.members().iter().map(Type::of).collect())
    }

    /// Like `judge`, for all fields of an index. [`Finding::Bytes`] if it has none.
    fn judge_ranks(&self, ranks: Ranks) -> Finding {
        let types = |has: fn(Ranks, Rank) -> bool| {
            Type::BY_RANK.into_iter().filter(move |(rank, _)| has(ranks, *rank)).map(|(_, seen)| seen)
        };
        if matches!(self.test, Test::Missing) && !ranks.has_field(Rank::Bytes) {
            return Finding::RightType;
        }
        types(Ranks::has_field)
            .map(|seen| self.judge_type(seen, || types(Ranks::has_member).collect()))
            .fold(Finding::Bytes, Finding::max)
    }

    /// `members` gives the types in an array.
    fn judge_type(&self, seen: Type, members: impl Fn() -> Vec<Type>) -> Finding {
        let (comparison, operands) = match &self.test {
            Test::Compare(comparison, operands) => (comparison, operands),
            Test::IsScalar if matches!(seen, Type::Object | Type::Array) => return Finding::OtherType(seen),
            _ => return Finding::RightType,
        };
        // A field of any type may be null in other documents.
        let is_wanted =
            |seen| operands.is_empty() || operands.iter().any(|operand| [seen, Type::Null].contains(&Type::of(operand)));
        match comparison {
            Comparison::Has if seen == Type::Array => {
                let types = members();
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
    const BY_RANK: [(Rank, Type); 9] = [
        (Rank::Null, Type::Null),
        (Rank::False, Type::Bool),
        (Rank::True, Type::Bool),
        (Rank::Negative, Type::Number),
        (Rank::Zero, Type::Number),
        (Rank::Positive, Type::Number),
        (Rank::String, Type::String),
        (Rank::Object, Type::Object),
        (Rank::Array, Type::Array),
    ];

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
