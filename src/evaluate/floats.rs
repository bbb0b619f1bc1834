//! The arithmetic of INCRBYFLOAT and HINCRBYFLOAT.
//!
//! Like Redis, they add in x86's extended precision and print 17 decimals, so 0.1 and 0.2 give 0.3.

use crate::message::operation::OperationError;
use bytes::Bytes;
use num_bigint::BigUint;
use rustc_apfloat::ieee::X87DoubleExtended as Extended;
use rustc_apfloat::{Float, Round, Status};

const DECIMALS: usize = 17;
/// A text of this length is no float, as in Redis. That fits the largest number in full.
pub(crate) const FLOAT_BYTES_MAX: usize = 5 << 10;

pub(super) fn parse(digits: &[u8]) -> Option<Extended> {
    let text = std::str::from_utf8(digits).ok().filter(|text| text.len() < FLOAT_BYTES_MAX)?;

    // The standard library checks the syntax, because the parser of `Extended` is more lenient.
    let rough: f64 = text.parse().ok().filter(|rough: &f64| !rough.is_nan())?;
    if !text.contains(|char: char| char.is_ascii_digit()) {
        return Some(if rough < 0.0 { -Extended::INFINITY } else { Extended::INFINITY });
    }
    if text.split_once(['e', 'E']).is_some_and(|(_, exponent)| exponent.parse::<i16>().is_err()) {
        return None;
    }

    let parsed = Extended::from_str_r(text, Round::NearestTiesToEven).ok()?;
    (!parsed.status.intersects(Status::OVERFLOW | Status::UNDERFLOW)).then_some(parsed.value)
}

pub(super) fn add(before: Extended, amount: Extended) -> Result<Bytes, OperationError> {
    let sum = (before + amount).value;
    if !sum.is_finite() {
        return Err(OperationError::InfiniteSum);
    }
    Ok(format(sum).into())
}

/// Like C's `%.17Lf`, without trailing zeros.
fn format(number: Extended) -> String {
    let bits = number.to_bits();
    // The number is its 64-bit significand times two to this power.
    let exponent = ((bits >> 64) & 0x7fff) as i64 - 16_383 - 63;
    let scaled = BigUint::from(u128::from(bits as u64) * 10_u128.pow(DECIMALS as u32));

    let rounded = match exponent.unsigned_abs() {
        shift if exponent >= 0 => scaled << shift,
        shift => {
            let is_tie = scaled.trailing_zeros() == Some(shift - 1);
            let rounds_up = scaled.bit(shift - 1) && (!is_tie || scaled.bit(shift));
            (scaled >> shift) + u8::from(rounds_up)
        }
    };

    let digits = format!("{rounded:0>width$}", width = DECIMALS + 1);
    let (whole, fraction) = digits.split_at(digits.len() - DECIMALS);
    let sign = if number.is_negative() && rounded.bits() > 0 { "-" } else { "" };
    format!("{sign}{whole}.{fraction}").trim_end_matches('0').trim_end_matches('.').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_have_the_digits_that_redis_prints() {
        for (before, amount, sum) in [
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0E2", "5200"),
            ("1", "-1", "0"),
            ("0", "-1e-30", "0"),
            ("-.5", "+0.", "-0.5"),
            ("1e20", "0", "100000000000000000000"),
        ] {
            assert_eq!(add(parse(before.as_bytes()).unwrap(), parse(amount.as_bytes()).unwrap()), Ok(sum.into()));
        }
        for invalid in ["", " 1", "1 ", "nan", "1e", ".", "1e5000", "1e99999999999999999999", "x"] {
            assert!(parse(invalid.as_bytes()).is_none(), "{invalid:?}");
        }
    }
}
