//! The counts of error replies, for `INFO errorstats`.

use crate::ops::redis::{ErrorCode, Response};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Scripts choose their own codes, and each becomes a time series in a monitoring system. Once this many codes are in use, a
/// script's new ones count as `ERR`.
const CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;

/// The totals of a listener, by the first word of the error.
#[derive(Default)]
pub(super) struct ErrorStats(Mutex<BTreeMap<String, u64>>);

impl ErrorStats {
    /// Counts a response if it is an error.
    pub fn count(&self, response: &Response) {
        let Response::Error(error) = response else { return };
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let word = error.first_word();
        if let Some(count) = counts.get_mut(word) {
            *count += 1;
            return;
        }

        let gets_own_line = error.code != ErrorCode::Verbatim || (is_code(word) && counts.len() < CODES_MAX);
        let code = if gets_own_line { word } else { "ERR" };
        *counts.entry(code.to_owned()).or_default() += 1;
    }

    /// The count of each code that has occurred.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Any other word could break the format of INFO, or show a part of one client's message to the others.
fn is_code(word: &str) -> bool {
    (1..=CODE_BYTES_MAX).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_of_scripts_are_bounded_and_displace_no_others() {
        let stats = ErrorStats::default();
        for text in ["", "A:B c", "A\r\nB", "no such job"] {
            stats.count(&Response::verbatim_error(text));
        }
        assert_eq!(stats.counts(), BTreeMap::from([("ERR".to_owned(), 4)]));

        for first in 'A'..='Z' {
            for second in 'A'..='Z' {
                stats.count(&Response::verbatim_error(format!("{first}{second} failed")));
            }
        }
        stats.count(&ErrorCode::OutOfMemory.reply("full"));

        let counts = stats.counts();
        assert_eq!((counts.len(), counts["AA"], counts["OOM"]), (CODES_MAX + 1, 1, 1));
        assert_eq!(counts.values().sum::<u64>(), 4 + 26 * 26 + 1);
    }
}
