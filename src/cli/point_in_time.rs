//! The times that commands take and print.

use super::request_flags::parse_ttl;
use std::time::Duration;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

/// A time in the past, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PointInTime {
    Unix(u64),
    Ago(u64),
}

impl PointInTime {
    /// Parses an RFC 3339 time, or a duration.
    pub fn parse(text: &str) -> Result<PointInTime, String> {
        let in_zone = |zone: &str| OffsetDateTime::parse(&format!("{text}{zone}"), &Rfc3339).ok();
        if let Ok(ms) = parse_ttl(text) {
            return Ok(PointInTime::Ago(ms));
        }
        if let Some(time) = in_zone("") {
            let ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000);
            return ms.map(PointInTime::Unix).map_err(|_| "it is before 1970".to_string());
        }

        let Some(time) = in_zone("Z") else {
            return Err("expected a time such as 2027-01-09T14:30:00Z, or a duration such as 10m for that long ago".to_string());
        };
        let offset = UtcOffset::local_offset_at(time).unwrap_or(UtcOffset::UTC);
        let sign = if offset.is_negative() { '-' } else { '+' };
        let local = format!("{sign}{:02}:{:02}", offset.whole_hours().abs(), offset.minutes_past_hour().abs());
        Err(format!("it has no time zone; write {text}Z for UTC, or {text}{local} for the zone of this machine"))
    }

    /// In Unix milliseconds.
    pub fn resolve(self, now_ms: u64) -> u64 {
        match self {
            PointInTime::Unix(ms) => ms,
            PointInTime::Ago(ms) => now_ms.saturating_sub(ms),
        }
    }
}

/// Formats Unix milliseconds so that [`PointInTime::parse`] reads them back.
pub(super) fn rfc3339(ms: u64) -> String {
    // The longest TTL ends after the last year that RFC 3339 has.
    const YEAR_10000_MS: u64 = 253_402_300_800_000;
    if ms >= YEAR_10000_MS {
        return "a time after the year 9999".to_string();
    }
    humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_zone() {
        const MS: u64 = 1_799_505_000_250;
        for text in [&*rfc3339(MS), "2027-01-09T15:30:00.25+01:00", "2027-01-09 09:30:00.250-05:00", "2027-01-09t14:30:00.25z"] {
            assert_eq!(PointInTime::parse(text), Ok(PointInTime::Unix(MS)), "{text}");
        }
        assert_eq!(PointInTime::parse("1h30m").map(|time| time.resolve(MS)), Ok(MS - 5_400_000));

        assert!(PointInTime::parse("2027-01-09T14:30:00").unwrap_err().contains("2027-01-09T14:30:00Z for UTC"));
        for text in ["", "10", "5M", "yesterday", "2027-01-09", "1969-12-31T23:59:59Z"] {
            assert!(PointInTime::parse(text).is_err(), "{text}");
        }
    }
}
