//! Redis oracle: Redis commands keep the promises of `docs/reference/consistency.md`.

pub mod additions;
pub mod atomic;
pub mod expiry;
pub mod sessions;
mod spec;
#[cfg(test)]
mod tests;

use henge::unstable::redis::Response;
use std::collections::BTreeMap;

/// The reply of a command that succeeds without a result.
pub const OK: Response = Response::Simple("OK");

/// The outcome of a command, as its client sees it.
#[derive(Clone, PartialEq, Debug)]
pub enum Outcome {
    /// The request ran, with this reply. That may be an error which depends on the data.
    Replied(Response),
    /// The request was refused, and must never take effect.
    Refused,
    /// The request may take effect at any later time, at most once.
    Unknown,
}

impl From<Response> for Outcome {
    fn from(response: Response) -> Outcome {
        let Response::Error(text) = &response else { return Outcome::Replied(response) };
        match text.to_string().split(' ').next() {
            Some("UNKNOWN") => Outcome::Unknown,
            Some("UNAVAILABLE" | "RETRY" | "OOM" | "MISCONF" | "EXECABORT") => Outcome::Refused,
            _ => Outcome::Replied(response),
        }
    }
}

/// Decodes a reply of GET, HGETALL or SMEMBERS to names and values. A string has no name, and the member of a set no value.
pub fn members(response: &Response) -> Option<BTreeMap<String, String>> {
    let text = |response: &Response| match response {
        Response::Bulk(bytes) => String::from_utf8(bytes.to_vec()).ok(),
        _ => None,
    };
    match response {
        Response::Null => Some(BTreeMap::new()),
        Response::Map(fields) => fields.iter().map(|(name, value)| Some((text(name)?, text(value)?))).collect(),
        Response::Set(names) => names.iter().map(|name| Some((text(name)?, String::new()))).collect(),
        value => Some(BTreeMap::from([(String::new(), text(value)?)])),
    }
}
