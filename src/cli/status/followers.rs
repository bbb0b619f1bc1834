//! How far the continuous backups and mirrors are behind.

use super::Report;
use crate::gateway::text::duration_text;
use std::collections::BTreeMap;

/// A follower that is further behind has stopped, or cannot keep up.
const LAG_MS_MAX: u64 = 60_000;

/// A follower may not reach all members.
pub(super) fn least_lags_ms(reports: &[Report]) -> BTreeMap<&str, u64> {
    let mut least = BTreeMap::new();
    for (name, lag_ms) in reports.iter().flat_map(|report| &report.followers) {
        let known_ms = least.entry(name.as_str()).or_insert(*lag_ms);
        *known_ms = *lag_ms.min(known_ms);
    }
    least
}

pub(super) fn summary(lags_ms: &BTreeMap<&str, u64>) -> Option<String> {
    let texts = Vec::from_iter(lags_ms.iter().map(|(name, lag_ms)| lag_text(name, *lag_ms)));
    (!texts.is_empty()).then(|| format!("Followers: {}", texts.join("; ")))
}

pub(super) fn warnings(lags_ms: &BTreeMap<&str, u64>) -> Vec<String> {
    lags_ms.iter().filter(|(_, lag_ms)| **lag_ms > LAG_MS_MAX).map(|(name, lag_ms)| lag_text(name, *lag_ms)).collect()
}

fn lag_text(name: &str, lag_ms: u64) -> String {
    format!("{name:?} is {} behind", duration_text(lag_ms))
}
