//! The text of a condition: a dotted path, an operator and its JSON operand, if it has one. Only a word needs a space before it.

use super::{Comparison, Filter, FilterError};
use crate::vclock::{Path, PathError};

/// Each comes before any that is its prefix.
const OPERATORS: [(&str, Comparison); 7] = [
    ("==", Comparison::Equal),
    ("=", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    ("<", Comparison::Less),
    (">=", Comparison::GreaterOrEqual),
    (">", Comparison::Greater),
];
const WORDS: [(&str, Operator); 4] = [
    ("in", Operator::Compare(Comparison::In)),
    ("has", Operator::Compare(Comparison::Has)),
    ("exists", Operator::Exists(true)),
    ("missing", Operator::Exists(false)),
];
/// In a path, these need a backslash, as does a space at either end.
const OPERATOR_CHARACTERS: [char; 4] = ['=', '!', '<', '>'];

/// A character of a path, and its byte offset in the condition.
type PathCharacter = (usize, char);

/// A condition's text, cut at its operator.
struct Parts<'a> {
    /// The text before the operator.
    path: &'a str,
    operator: Operator,
    operand: &'a str,
}

#[derive(Clone, Copy)]
enum Operator {
    Compare(Comparison),
    Exists(bool),
}

impl Filter {
    /// The filter of these conditions. The error names the first invalid one by its number, from 1.
    pub(crate) fn of<'a>(conditions: impl IntoIterator<Item = &'a str>) -> Result<Filter, String> {
        let mut filter = Filter::default();
        for (number, text) in (1..).zip(conditions) {
            filter.parse(text).map_err(|error| format!("condition {number} is invalid: {error}"))?;
        }
        Ok(filter)
    }

    /// Adds a condition such as `status="open"`, `tags has "bug"` or `closed missing`.
    pub fn parse(&mut self, text: &str) -> Result<(), FilterError> {
        let (_, path_end) = split_path(text);
        let by_symbol = at_symbol(text, path_end).map(|parts| self.add_parts(text, parts));

        // The symbol may be inside the operand of a word.
        let is_likely = |parts: &Parts<'_>| by_symbol.is_none() || parts.operand.trim_start().starts_with(['[', '"']);
        match (at_word(text, path_end).filter(is_likely), by_symbol) {
            (Some(parts), None | Some(Err(_))) => self.add_parts(text, parts),
            (_, Some(result)) => result,
            (None, None) => {
                Err(malformed(text, path_end, "expected one of = != < <= > >=, or in, has, exists or missing as the second word"))
            }
        }
    }

    fn add_parts(&mut self, text: &str, Parts { path, operator, operand }: Parts<'_>) -> Result<(), FilterError> {
        let (characters, path_end) = split_path(path);
        let offset_of = |position: usize| characters.get(position - 1).map_or(path_end, |(offset, _)| *offset);
        let path =
            Path::parse(&String::from_iter(characters.iter().map(|(_, character)| character))).map_err(|error| match error {
                PathError::EmptySegment { position } => malformed(text, offset_of(position), "a name is missing in the path"),
                PathError::BadEscape { position } | PathError::BadEmptyName { position } => {
                    malformed(text, offset_of(position), r"the escape is invalid: write \. for a dot, and \\ for a backslash")
                }
                other => malformed(text, 0, &other.to_string()),
            })?;

        let at_operand = |reason: &str| malformed(text, text.len() - operand.trim_start().len(), reason);
        match operator {
            Operator::Exists(exists) if operand.trim().is_empty() => self.add_presence(path, exists),
            Operator::Exists(_) => Err(at_operand("expected the end, since exists and missing take no value")),
            Operator::Compare(comparison) => self.add(path, comparison, operand).map_err(|error| match error {
                FilterError::TooManyConditions => error,
                other => at_operand(&other.to_string()),
            }),
        }
    }
}

fn malformed(text: &str, offset: usize, reason: &str) -> FilterError {
    FilterError::Malformed { position: text[..offset].chars().count() + 1, reason: reason.to_string() }
}

fn at_symbol(text: &str, offset: usize) -> Option<Parts<'_>> {
    let (path, rest) = text.split_at(offset);
    let parts = |(name, comparison): &(&str, Comparison)| {
        Some(Parts { path, operator: Operator::Compare(*comparison), operand: rest.strip_prefix(name)? })
    };
    OPERATORS.iter().find_map(parts)
}

/// The word must begin before `end`, and its path has no space without a backslash. `email is missing` would match everything.
fn at_word(text: &str, end: usize) -> Option<Parts<'_>> {
    let after_spaces = |offset: usize| text.len() - text[offset..].trim_start_matches(' ').len();
    let first = after_spaces(0);
    let is_unescaped = |offset: &usize| (offset - text[..*offset].trim_end_matches('\\').len()).is_multiple_of(2);
    let second = text[..end].match_indices(' ').map(|(offset, _)| offset).filter(|offset| *offset > first).find(is_unescaped);

    second.map(after_spaces).into_iter().chain([first]).find_map(|start| {
        let (path, rest) = text.split_at(start);
        let (word, operand) = rest.split_at(rest.find([' ', '[', '"']).unwrap_or(rest.len()));
        let (_, operator) = WORDS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word))?;
        Some(Parts { path, operator: *operator, operand })
    })
}

/// Returns the path in the usual syntax, and the offset of the operator.
fn split_path(text: &str) -> (Vec<PathCharacter>, usize) {
    let mut path = Vec::new();
    // The length of the path without its trailing spaces.
    let mut length = 0;
    let mut characters = text.char_indices().skip_while(|(_, character)| *character == ' ');
    let end = loop {
        match characters.next() {
            None => break text.len(),
            Some((offset, character)) if OPERATOR_CHARACTERS.contains(&character) => break offset,
            Some((offset, ' ')) => {
                path.push((offset, ' '));
                continue;
            }
            Some((offset, '\\')) => match characters.next() {
                Some((_, escaped)) if escaped == ' ' || OPERATOR_CHARACTERS.contains(&escaped) => path.push((offset, escaped)),
                other => path.extend([Some((offset, '\\')), other].into_iter().flatten()),
            },
            Some(character) => path.push(character),
        }
        length = path.len();
    };

    path.truncate(length);
    (path, end)
}
