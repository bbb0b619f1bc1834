//! Commands that a listener can refuse, because they cannot be atomic as they are in Redis, or run clients' code.

use std::fmt;
use std::str::FromStr;

/// A value of `--resp-allow`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Feature {
    /// `batch-multi`: an MSET, or a MULTI block without WATCH, that cannot be one write runs as a non-atomic batch.
    BatchMulti,
    /// `flush`: FLUSHDB and FLUSHALL.
    Flush,
    /// `scripts`: EVAL, EVALSHA and SCRIPT. `henge serve` allows them unless it is told not to.
    Scripts,
}

/// A text is not a [`Feature`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expected batch-multi, flush or scripts, got {0:?}")]
pub struct ParseFeatureError(String);

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Feature::BatchMulti => "batch-multi",
            Feature::Flush => "flush",
            Feature::Scripts => "scripts",
        })
    }
}

impl FromStr for Feature {
    type Err = ParseFeatureError;

    fn from_str(text: &str) -> Result<Feature, ParseFeatureError> {
        let known =
            [Feature::BatchMulti, Feature::Flush, Feature::Scripts].into_iter().find(|feature| feature.to_string() == text.trim());
        known.ok_or_else(|| ParseFeatureError(text.to_string()))
    }
}
