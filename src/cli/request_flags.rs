//! Flags shared by read and write commands: quorum, causal context and deadline.

use super::Exit;
use crate::limits::{REPLICAS_MAX, REQUEST_DEADLINE_MS_MAX, TTL_MS_MAX};
use crate::message::{Expiry, Quorum};
use crate::ops::{Consistency, Read, WriteOptions};
use crate::vclock::SignedContext;
use bytes::Bytes;

/// The flags of a read.
#[derive(clap::Args, Clone, Debug, Default)]
pub(super) struct ReadFlags {
    /// Replicas that must respond: one, quorum, all, or a number
    #[arg(short, long, value_name = "R", default_value = "quorum", value_parser = parse_quorum, help_heading = "Request")]
    pub(super) r: Quorum,
    /// Fail unless R owners of the key respond; otherwise fallback nodes may count, and the value may be stale. Implied by -r all
    #[arg(long, help_heading = "Request")]
    strict: bool,
    /// Require a result at least as recent as this causal context (from --print-context or --json)
    #[arg(long, value_name = "CONTEXT", help_heading = "Request")]
    context: Option<String>,
    /// Print the causal context, for use in a later write
    #[arg(long, help_heading = "Output")]
    pub(super) print_context: bool,
    /// Show only the newest sibling (last writer wins)
    #[arg(long, help_heading = "Output")]
    pub(super) lww: bool,
    /// Request timeout in milliseconds
    #[arg(long, value_name = "MS", value_parser = parse_deadline, help_heading = "Request")]
    deadline: Option<u32>,
}

/// The flags of a write.
#[derive(clap::Args, Clone, Debug, Default)]
pub(super) struct WriteFlags {
    /// Replicas that must acknowledge the write: one, quorum, all, or a number
    #[arg(short, long, value_name = "W", default_value = "quorum", value_parser = parse_quorum, help_heading = "Request")]
    pub(super) w: Quorum,
    /// Supersede only the versions in this causal context (from --print-context or --json)
    #[arg(long, value_name = "CONTEXT", help_heading = "Request")]
    context: Option<String>,
    /// Print the key's causal context after the write
    #[arg(long, help_heading = "Output")]
    pub(super) print_context: bool,
    /// Use a strict quorum: count only the key's owners, never fallback nodes
    #[arg(long, help_heading = "Request")]
    strict: bool,
    /// List the acknowledging replicas and their sync modes
    #[arg(short, long, help_heading = "Output")]
    pub(super) verbose: bool,
    /// Request timeout in milliseconds
    #[arg(long, value_name = "MS", value_parser = parse_deadline, help_heading = "Request")]
    deadline: Option<u32>,
}

impl ReadFlags {
    /// A read of a whole key. Exit code 2 if `--context` is malformed.
    pub(super) fn read_of(&self, key: Bytes) -> Result<Read, Exit> {
        let session = read_context(self.context.as_deref())?;
        let deadline_ms = self.deadline.unwrap_or(0);
        let consistency = if self.strict { Consistency::Strict } else { Consistency::Sloppy };
        let mut read = Read { session, consistency, last_writer_wins: self.lww, deadline_ms, wants_context: true, ..Read::of(key) };
        read.set_quorum(self.r);
        Ok(read)
    }
}

impl WriteFlags {
    /// The options of an unconditional write. Exit code 2 if `--context` is malformed.
    pub(super) fn options(&self, ttl_ms: Option<u64>) -> Result<WriteOptions, Exit> {
        Ok(WriteOptions {
            expiry: ttl_ms.map(Expiry::After),
            context: read_context(self.context.as_deref())?,
            w: self.w,
            strict: self.strict,
            deadline_ms: self.deadline.unwrap_or(0),
            wants_context: true,
            ..WriteOptions::default()
        })
    }

    /// Like [`Self::options`], for a command that has `--keep-ttl` or `--persist`.
    pub(super) fn options_with(&self, ttl_ms: Option<u64>, keeps_ttl: bool, persists: bool) -> Result<WriteOptions, Exit> {
        let options = self.options(ttl_ms)?;
        let expiry = keeps_ttl.then_some(Expiry::Keep).or(persists.then_some(Expiry::Never)).or(options.expiry);
        Ok(WriteOptions { expiry, ..options })
    }
}

fn read_context(text: Option<&str>) -> Result<Bytes, Exit> {
    let Some(text) = text else { return Ok(Bytes::new()) };
    SignedContext::from_text(text).map_err(|error| Exit::new(Exit::USAGE, format!("--context: {error}")))
}

/// Parses R or W.
pub(super) fn parse_quorum(text: &str) -> Result<Quorum, String> {
    match text {
        "one" => Ok(Quorum::Exactly(1)),
        "quorum" => Ok(Quorum::Default),
        "all" => Ok(Quorum::All),
        number => match number.parse() {
            Ok(count @ 1..=REPLICAS_MAX) => Ok(Quorum::Exactly(count)),
            _ => Err(format!("expected one, quorum (a majority of the replicas), all, or a number from 1 to {REPLICAS_MAX}")),
        },
    }
}

/// Parses a TTL into milliseconds. The parser would take `5M` for five months, and `1 30m` for 130 minutes.
pub(super) fn parse_ttl(text: &str) -> Result<u64, String> {
    match humantime::parse_duration(text).map(|duration| u64::try_from(duration.as_millis())) {
        Ok(Ok(ms @ 1..=TTL_MS_MAX)) if !text.contains(['M', ' ', '\t']) => Ok(ms),
        _ => Err("expected a duration from 1ms to 2920000d, such as 30s or 1h30m (units: ms, s, m, h, d, w)".to_string()),
    }
}

/// Parses a timeout in milliseconds.
pub(super) fn parse_deadline(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(ms @ 1..=REQUEST_DEADLINE_MS_MAX) => Ok(ms as u32),
        _ => Err(format!("expected a number of milliseconds from 1 to {REQUEST_DEADLINE_MS_MAX}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_have_names_and_numbers() {
        assert_eq!(parse_quorum("one"), Ok(Quorum::Exactly(1)));
        assert_eq!(parse_quorum("quorum"), Ok(Quorum::Default));
        assert_eq!(parse_quorum("all"), Ok(Quorum::All));
        assert_eq!(parse_quorum("2"), Ok(Quorum::Exactly(2)));
        for invalid in ["0", "8", "255", "-1", "", "two"] {
            assert!(parse_quorum(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn ttl_requires_a_unit() {
        assert_eq!(parse_ttl("500ms"), Ok(500));
        assert_eq!(parse_ttl("30s"), Ok(30_000));
        assert_eq!(parse_ttl("15m"), Ok(900_000));
        assert_eq!(parse_ttl("12h"), Ok(43_200_000));
        assert_eq!(parse_ttl("2920000d"), Ok(TTL_MS_MAX));
        assert_eq!(["1h30m", "2w", "1.5s"].map(parse_ttl), [Ok(5_400_000), Ok(1_209_600_000), Ok(1_500)]);
        for invalid in ["", "0", "30", "0s", "s", "-1s", "5M", "1 30m", "1h30", "10us", "2920001d", "99999999999999999999d"] {
            assert!(parse_ttl(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn malformed_context_is_a_usage_error() {
        assert_eq!(read_context(None).unwrap(), Bytes::new());
        assert_eq!(read_context(Some("AAEC")).unwrap(), Bytes::from_static(&[0, 1, 2]));
        assert_eq!(read_context(Some("not a context")).unwrap_err().code, Exit::USAGE);
    }
}
