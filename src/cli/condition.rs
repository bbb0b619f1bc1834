//! The flags and the output of conditional writes.

use super::request_flags::WriteFlags;
use super::{Exit, output, receipt};
use crate::client::Client;
use crate::message::{Condition, ETag, Receipt};
use crate::ops::{Change, Guard, Verdict, Write, Written};
use serde_json::json;

/// The flags that make a write conditional. A command that has them also has [`WriteFlags`].
#[derive(clap::Args, Clone, Debug)]
pub(super) struct ConditionFlags {
    /// Only if the key, or the given path, does not exist; otherwise exit with code 7
    #[arg(long, group = "condition", conflicts_with_all = ["w", "context"], help_heading = "Condition")]
    if_absent: bool,
    /// Only if the whole key still has this ETag (from `get --etag`); otherwise exit with code 7
    #[arg(long, value_name = "ETAG", group = "condition", conflicts_with_all = ["w", "context"], help_heading = "Condition")]
    if_match: Option<ETag>,
    /// Print the key's ETag after a conditional write
    #[arg(long, requires = "condition", help_heading = "Output")]
    etag: bool,
}

impl ConditionFlags {
    pub(super) fn guard(&self) -> Guard {
        Guard::of(self.if_match.map(|etag| Condition::Matches(vec![etag])).or(self.if_absent.then_some(Condition::Absent)))
    }

    /// Sends the write under these conditions, and prints its receipt, which it returns if there were none. `action` is the
    /// command's verb in the past tense.
    pub(super) async fn write(
        &self,
        action: &str,
        mut write: Write,
        flags: &WriteFlags,
        client: &Client,
        json: bool,
    ) -> Result<Option<Receipt>, Exit> {
        let key = write.key.clone();
        let name = output::key_text(&write.key);
        let target = match &write.change {
            Change::Set { path, .. } | Change::Delete { path } if !path.is_empty() => format!("path {path} of {name}"),
            _ => name,
        };

        write.options.guard = self.guard();
        let verdict = match write.send(client).await? {
            Written::Plain(receipt) => return receipt::show(action, &key, &receipt, flags, client, json).map(|()| Some(receipt)),
            written => written.into_verdict()?,
        };

        if json {
            output::print_line(verdict_json(&key, &verdict, client))?;
        }
        self.check(&key, &target, &verdict)?;
        if json { Ok(None) } else { self.show(action, &key, &target, verdict, flags, client).map(|()| None) }
    }

    /// Exit code 7 if the condition was false. `target` names the key or its path.
    pub(super) fn check(&self, key: &[u8], target: &str, verdict: &Verdict) -> Result<(), Exit> {
        let name = output::key_text(key);
        match verdict {
            Verdict::ConditionFailed { .. } if self.if_absent => Err(failed(&format!("{target} already exists"))),
            Verdict::ConditionFailed { current: Some(etag), .. } => Err(failed(&format!("{name} has ETag {etag}"))),
            Verdict::ConditionFailed { current: None, .. } => Err(failed(&format!("{name} does not exist"))),
            Verdict::Applied { .. } => Ok(()),
        }
    }

    /// Prints the receipt of an applied write as text.
    pub(super) fn show(
        &self,
        action: &str,
        key: &[u8],
        target: &str,
        verdict: Verdict,
        flags: &WriteFlags,
        client: &Client,
    ) -> Result<(), Exit> {
        let Verdict::Applied { etag, fencing_token, receipt, .. } = verdict else { return Ok(()) };
        let report: fn(String) = if flags.verbose { output::eprint_line } else { output::eprint_if_terminal };
        if let Some(receipt) = receipt
            && fencing_token != 0
        {
            receipt::show(action, key, &receipt, flags, client, false)?;
            let etag = etag.map_or(String::new(), |etag| format!("etag {etag}, "));
            report(format!("  {etag}fencing token {fencing_token}"));
        } else {
            report(format!("{target}: the condition holds, and there was nothing to change"));
        }

        match etag {
            Some(etag) if self.etag => output::print_line(etag),
            _ => Ok(()),
        }
    }
}

pub(super) fn failed(reason: &str) -> Exit {
    Exit::new(Exit::CONDITION_FAILED, format!("condition failed: {reason}; nothing was written"))
}

/// The usual receipt, if there is one, with `applied`, `etag` and `fencing_token`.
pub(super) fn verdict_json(key: &[u8], verdict: &Verdict, client: &Client) -> serde_json::Value {
    let (etag, fencing_token, receipt) = match verdict {
        Verdict::Applied { etag, fencing_token, receipt, .. } => (etag, Some(fencing_token), receipt.as_ref()),
        Verdict::ConditionFailed { current, .. } => (current, None, None),
    };

    let mut fields = receipt.map_or_else(|| output::with_key(json!({}), key), |receipt| receipt::to_json(key, receipt, client));
    fields["applied"] = json!(fencing_token.is_some());
    fields["etag"] = json!(etag.map(|etag| etag.to_string()));
    fields["fencing_token"] = json!(fencing_token);
    fields
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;
    use clap::Parser;
    use clap::error::ErrorKind::{ArgumentConflict, MissingRequiredArgument, ValueValidation};

    #[test]
    fn flags_that_would_be_ignored_are_usage_errors() {
        for (line, error) in [
            ("put k v --if-match TAG --etag --ttl 1s", None),
            ("put k v --if-absent --if-match TAG", Some(ArgumentConflict)),
            ("del k --if-absent -w one", Some(ArgumentConflict)),
            ("patch k.a 1 --if-match TAG --context AAEC", Some(ArgumentConflict)),
            ("get k --linearizable -r all", Some(ArgumentConflict)),
            ("put k v --etag", Some(MissingRequiredArgument)),
            ("del k --if-match 12", Some(ValueValidation)),
            ("update k", Some(MissingRequiredArgument)),
        ] {
            let parsed = Cli::try_parse_from(format!("henge {line}").replace("TAG", &"a".repeat(32)).split(' '));
            assert_eq!(parsed.err().map(|error| error.kind()), error, "{line}");
        }
    }
}
