//! Compares JSON numbers exactly. As floats, two ids of 64 bits could be equal.

use super::Rank;
use crate::limits::ORDERED_BYTES_MAX;
use std::cmp::Ordering;

/// The number 0.`digits` × 10^`exponent`, with a sign.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Number {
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

    /// Its rank, its exponent and its pairs of digits, in bytes that sort as the numbers do.
    pub fn term(&self) -> Vec<u8> {
        let rank = match self.sign {
            Ordering::Less => Rank::Negative,
            Ordering::Equal => return vec![Rank::Zero as u8],
            Ordering::Greater => Rank::Positive,
        };

        // The first and the last value of the exponent's byte announce a long one.
        let short_exponent = (self.exponent + 128).clamp(0, 255) as u8;
        let mut term = vec![rank as u8, short_exponent];
        if matches!(short_exponent, 0 | 255) {
            term.extend((self.exponent.cast_unsigned() ^ (1 << 127)).to_be_bytes());
        }

        // This leaves 0 for the end.
        let pair = |digits: &[u8]| 1 + 10 * (digits[0] - b'0') + digits.get(1).map_or(0, |second| second - b'0');
        term.extend(self.digits.as_bytes().chunks(2).take(ORDERED_BYTES_MAX).map(pair).chain([0]));
        if rank == Rank::Negative {
            term[1..].iter_mut().for_each(|byte| *byte = !*byte);
        }
        term
    }
}
