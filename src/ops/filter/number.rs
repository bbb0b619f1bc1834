//! Compares JSON numbers exactly. As floats, two ids of 64 bits could be equal.

use crate::limits::ORDERED_BYTES_MAX;
use std::cmp::Ordering;

/// The number 0.`digits` × 10^`exponent`, with a sign.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Number {
    /// How it compares with zero.
    sign: Ordering,
    exponent: i128,
    /// Without leading or trailing zeros.
    digits: String,
}

impl Number {
    /// Requires: the text is a JSON number. An exponent beyond 64 bits counts as the nearest one that fits.
    pub fn of(json: &str) -> Number {
        let (sign, magnitude) = json.strip_prefix('-').map_or((Ordering::Greater, json), |rest| (Ordering::Less, rest));
        let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
        let exponent = exponent.parse().unwrap_or(if exponent.starts_with('-') { i64::MIN } else { i64::MAX });
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Number { sign: Ordering::Equal, exponent: 0, digits: String::new() };
        }
        let exponent = i128::from(exponent) + significant.len() as i128 - fraction.len() as i128;
        Number { sign, exponent, digits: significant.trim_end_matches('0').to_string() }
    }

    pub fn compare(&self, other: &Number) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign == Ordering::Less { magnitude.reverse() } else { magnitude })
    }

    /// Bytes that sort as the numbers do, and that begin no other number's.
    pub fn sortable_bytes(&self) -> Vec<u8> {
        let biased_exponent = (self.exponent.cast_unsigned() ^ (1 << 127)).to_be_bytes();
        let magnitude = biased_exponent.into_iter().chain(self.digits.bytes().take(ORDERED_BYTES_MAX)).chain([0]);
        match self.sign {
            Ordering::Less => [0].into_iter().chain(magnitude.map(|byte| !byte)).collect(),
            Ordering::Equal => vec![1],
            Ordering::Greater => [2].into_iter().chain(magnitude).collect(),
        }
    }
}
