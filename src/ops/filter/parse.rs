//! The text of a condition: a dotted path, an operator and a JSON scalar, with optional spaces between them.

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
/// In a path, these need a backslash, as does a space at either end.
const OPERATOR_CHARACTERS: [char; 4] = ['=', '!', '<', '>'];

/// A character of a path, and its byte offset in the condition.
type PathCharacter = (usize, char);

impl Filter {
    /// Adds a condition such as `status="open"`.
    pub fn parse(&mut self, text: &str) -> Result<(), FilterError> {
        let malformed = |offset: usize, reason: &str| FilterError::Malformed {
            position: text[..offset].chars().count() + 1,
            reason: reason.to_string(),
        };

        let (characters, path_end) = split_path(text);
        let operator = OPERATORS.iter().find_map(|(name, comparison)| Some((text[path_end..].strip_prefix(name)?, *comparison)));
        let (operand, comparison) = operator.ok_or_else(|| malformed(path_end, "expected one of = != < <= > >="))?;

        let offset_of = |position: usize| characters.get(position - 1).map_or(path_end, |(offset, _)| *offset);
        let path =
            Path::parse(&String::from_iter(characters.iter().map(|(_, character)| character))).map_err(|error| match error {
                PathError::EmptySegment { position } => malformed(offset_of(position), "a name is missing in the path"),
                PathError::BadEscape { position } | PathError::BadEmptyName { position } => {
                    malformed(offset_of(position), r"the escape is invalid: write \. for a dot, and \\ for a backslash")
                }
                other => malformed(0, &other.to_string()),
            })?;

        self.add(path, comparison, operand).map_err(|error| match error {
            FilterError::NotAScalar | FilterError::Unordered => {
                malformed(text.len() - operand.trim_start().len(), &error.to_string())
            }
            other => other,
        })
    }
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
