//! The policy of a form: the fields and the lengths of file that its signer allows, and until when.

use super::Fields;
use crate::gateway::s3::signature::parse_iso_time;
use crate::limits::s3::PUT_BYTES_MAX;
use crate::ops::s3::{Code, Error, Pattern};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;
use std::fmt::Display;
use std::ops::RangeInclusive;

/// The fields that need no condition.
const EXEMPT_FIELDS: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];
/// The prefixes of further ones. A checksum can only make an upload fail.
const EXEMPT_PREFIXES: [&str; 2] = ["x-amz-checksum-", "x-ignore-"];

/// A parsed policy.
#[derive(Debug)]
pub struct FormPolicy {
    expires_ms: u64,
    /// The conditions, each with the lowercase name of its field. All must hold.
    pub conditions: Vec<(String, Pattern)>,
    /// The allowed lengths of the file, in bytes.
    pub lengths: RangeInclusive<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    expiration: String,
    conditions: Vec<Value>,
}

impl FormPolicy {
    pub(super) fn of(fields: &Fields) -> Result<FormPolicy, Error> {
        // Some encoders break their lines, as for mail.
        let json = fields.get("policy").and_then(|encoded| STANDARD.decode(encoded.replace(['\r', '\n'], "")).ok());
        FormPolicy::parse(&json.ok_or_else(|| invalid("it is not base64"))?)
    }

    /// Parses a policy's JSON.
    ///
    /// # Errors
    /// `InvalidPolicyDocument`, also for an unknown kind of condition.
    pub fn parse(json: &[u8]) -> Result<FormPolicy, Error> {
        let Document { expiration, conditions } = serde_json::from_slice(&FormPolicy::strict_json(json)).map_err(invalid)?;
        let expires_ms = parse_iso_time(&expiration).ok_or_else(|| invalid("its expiration must be like 2030-01-31T12:00:00Z"))?;

        let mut policy = FormPolicy { expires_ms, conditions: Vec::new(), lengths: 0..=PUT_BYTES_MAX };
        for condition in &conditions {
            policy.add(condition).ok_or_else(|| invalid(format_args!("{condition} is not a condition")))?;
        }
        Ok(policy)
    }

    /// Translates Amazon's dialect, which has trailing commas and the escapes `\$` and `\v`. Valid JSON stays as it is.
    pub fn strict_json(text: &[u8]) -> Vec<u8> {
        let mut json = Vec::with_capacity(text.len());
        let mut is_in_string = false;
        let mut bytes = text.iter();
        while let Some(&byte) = bytes.next() {
            match byte {
                b'\\' if is_in_string => match bytes.next() {
                    Some(b'$') => json.push(b'$'),
                    Some(b'v') => json.extend(br"\u000b"),
                    escaped => json.extend([byte].iter().chain(escaped)),
                },
                b',' if !is_in_string && is_trailing_comma(&json, bytes.as_slice()) => json.push(b' '),
                _ => {
                    is_in_string ^= byte == b'"';
                    json.push(byte);
                }
            }
        }
        json
    }

    /// Checks a form that was sent to this bucket.
    ///
    /// # Errors
    /// `AccessDenied` if the policy has expired, a condition is false, or a field has no condition.
    pub fn check(&self, fields: &Fields, bucket: &str, now_ms: u64) -> Result<(), Error> {
        let denied = |reason: String| Err(Code::AccessDenied.because(format!("the form's policy {reason:.300}")));
        if now_ms >= self.expires_ms {
            return denied("has expired".into());
        }

        for (name, pattern) in &self.conditions {
            // The URL decides where the object goes, whatever a field claims.
            let value = if name == "bucket" { bucket } else { fields.get(name).map_or("", String::as_str) };
            if !allows(pattern, name, value) {
                return denied(format!("does not allow {name:?} to be {value:?}"));
            }
        }

        for name in fields.keys().map(String::as_str).chain(["bucket"]) {
            let is_exempt = EXEMPT_FIELDS.contains(&name) || EXEMPT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            if !is_exempt && self.conditions.iter().all(|(covered, _)| covered != name) {
                return denied(format!("has no condition on {name:?}"));
            }
        }
        Ok(())
    }

    /// Allows only those of its lengths that are also in this range.
    pub(super) fn narrow(&mut self, lengths: RangeInclusive<u64>) {
        self.lengths = *lengths.start().max(self.lengths.start())..=*lengths.end().min(self.lengths.end());
    }

    /// `None` if the condition is malformed.
    fn add(&mut self, condition: &Value) -> Option<()> {
        if let Some(pairs) = condition.as_object().filter(|pairs| !pairs.is_empty()) {
            for (name, value) in pairs {
                self.conditions.push((name.to_ascii_lowercase(), Pattern::Equals(text_of(value)?)));
            }
            return Some(());
        }

        let [operator, first, second] = condition.as_array()?.as_slice() else { return None };
        let field = || Some(first.as_str()?.strip_prefix('$')?.to_ascii_lowercase());
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => self.conditions.push((field()?, Pattern::Equals(text_of(second)?))),
            "starts-with" => self.conditions.push((field()?, Pattern::StartsWith(text_of(second)?))),
            "content-length-range" => self.narrow(length_of(first)?..=length_of(second)?),
            _ => return None,
        }
        Some(())
    }
}

fn is_trailing_comma(before: &[u8], after: &[u8]) -> bool {
    matches!(after.trim_ascii_start(), [b']' | b'}', ..]) && !matches!(before.trim_ascii_end(), [.., b'[' | b'{'])
}

fn allows(pattern: &Pattern, name: &str, value: &str) -> bool {
    // A browser would render `image/png, text/html` as HTML.
    if name == "content-type" && matches!(pattern, Pattern::StartsWith(_)) {
        return value.split(',').all(|item| pattern.matches(item.trim().as_bytes()));
    }
    pattern.matches(value.as_bytes())
}

/// Clients write lengths and statuses both with and without quotes.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Python computes a length such as `2.5 * 1024 * 1024` as a float.
fn length_of(value: &Value) -> Option<u64> {
    let text = text_of(value)?;
    text.strip_suffix(".0").unwrap_or(&text).parse().ok()
}

fn invalid(reason: impl Display) -> Error {
    Code::InvalidPolicyDocument.because(format!("the policy of the form is invalid: {:.200}", reason.to_string()))
}
