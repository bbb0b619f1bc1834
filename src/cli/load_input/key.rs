//! Makes a record's key from the fields or columns that `--key` names.

use super::super::load_lines::check_key;
use super::Options;
use bytes::Bytes;

const SEPARATOR_DEFAULT: char = ':';
const ESCAPE: char = '\\';

/// The fields or columns that hold the keys.
pub(super) struct KeyFields {
    /// At least one.
    pub(super) names: Vec<String>,
    prefix: String,
    separator: char,
}

impl KeyFields {
    /// `None` without `--key`.
    pub(super) fn of(options: &Options) -> Option<KeyFields> {
        (!options.key.is_empty()).then(|| KeyFields {
            names: options.key.clone(),
            prefix: options.key_prefix.clone().unwrap_or_default(),
            separator: options.key_separator.unwrap_or(SEPARATOR_DEFAULT),
        })
    }

    /// The key for one value of each field. An error has the index of the field at fault, and the reason.
    pub(super) fn key(&self, values: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Bytes, (usize, String)> {
        let mut key = self.prefix.clone();
        for (index, (name, value)) in self.names.iter().zip(values).enumerate() {
            let value = value.as_ref();
            if value.trim().is_empty() {
                return Err((index, format!("the key {name:?} is empty; fill it in or remove the record")));
            }

            // All keys have the same number of parts, so the last needs no escapes to keep them distinct. It is often a time.
            if index + 1 == self.names.len() {
                key.push_str(value);
                break;
            }
            for character in value.chars() {
                if character == self.separator || character == ESCAPE {
                    key.push(ESCAPE);
                }
                key.push(character);
            }
            key.push(self.separator);
        }

        check_key(key.as_bytes(), 0).map_err(|(_, reason)| (0, reason))?;
        Ok(key.into())
    }
}

/// Parses `--key-separator`.
pub(super) fn parse_separator(text: &str) -> Result<char, String> {
    match text.parse() {
        Ok(separator) if separator != ESCAPE => Ok(separator),
        _ => Err("expected one character other than a backslash".into()),
    }
}
