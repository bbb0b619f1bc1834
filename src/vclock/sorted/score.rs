//! The score of a member, and its spelling in a document.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;

/// Documents keep the spelling of numbers. This exponent changes no value and no serializer writes it, so it tells a sorted set
/// from any other object of numbers.
const EXPONENT: &str = "E-0";
const INFINITY: &str = "1E+0999";

const EXACT_INTEGER_MAX: f64 = (1_u64 << 62) as f64;

/// A double that is neither NaN nor negative zero.
#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Score(f64);

impl Score {
    /// `None` for NaN.
    pub fn new(number: f64) -> Option<Score> {
        // The addition turns -0 into 0.
        (!number.is_nan()).then_some(Score(number + 0.0))
    }

    /// The score as a number.
    pub fn get(self) -> f64 {
        self.0
    }

    /// `None` unless the JSON text is spelled as a score.
    pub(crate) fn from_json(json: &[u8]) -> Option<Score> {
        if !json.ends_with(EXPONENT.as_bytes()) && !json.ends_with(INFINITY.as_bytes()) {
            return None;
        }
        Score::from_number(json)
    }

    /// The value of a JSON number in any spelling. `None` for other JSON.
    pub(crate) fn from_number(json: &[u8]) -> Option<Score> {
        Score::new(str::from_utf8(json).ok()?.parse().ok()?)
    }

    pub(crate) fn to_json(self) -> String {
        match self.0 {
            f64::INFINITY => INFINITY.into(),
            f64::NEG_INFINITY => format!("-{INFINITY}"),
            finite => format!("{finite}{EXPONENT}"),
        }
    }
}

/// As Valkey prints it: an integer up to 2^62 exactly, and any other number with the fewest digits that parse to the same score.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_infinite() {
            return self.0.fmt(f);
        }
        if self.0.fract() == 0.0 && self.0.abs() <= EXACT_INTEGER_MAX {
            return (self.0 as i64).fmt(f);
        }

        let scientific = format!("{:e}", self.0);
        let (digits, exponent) = scientific.split_once('e').expect("a finite number has an exponent");
        let exponent: i32 = exponent.parse().expect("the exponent is an integer");

        // The power of ten of the last digit: the number of trailing zeros or, if it is negative, of decimal places.
        let scale = exponent + 1 - digits.bytes().filter(u8::is_ascii_digit).count() as i32;
        let is_plain = (-6..=7).contains(&scale) || (scale < 0 && exponent.abs() < 4);
        if is_plain { self.0.fmt(f) } else { write!(f, "{digits}e{exponent:+}") }
    }
}

impl Eq for Score {}

impl Ord for Score {
    fn cmp(&self, other: &Score) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Score) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl TryFrom<u64> for Score {
    type Error = &'static str;

    fn try_from(bits: u64) -> Result<Score, &'static str> {
        Score::new(f64::from_bits(bits)).ok_or("a score is NaN")
    }
}

impl From<Score> for u64 {
    fn from(score: Score) -> u64 {
        score.0.to_bits()
    }
}
