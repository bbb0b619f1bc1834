//! The flags and the output of conditional writes.

use super::request_flags::WriteFlags;
use super::{Exit, output, receipt};
use crate::client::Client;
use crate::gateway::json::ValueJson;
use crate::message::{Condition, ETag, Receipt};
use crate::ops::{Filter, FilterError, Guard, Verdict, Write, Written};
use serde_json::json;

/// The flags that make a write conditional. A command that has them also has [`WriteFlags`].
#[derive(clap::Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("condition").multiple(true).conflicts_with_all(["w", "context"]))]
pub(super) struct ConditionFlags {
    /// Only if the document meets this condition, such as status="open"; otherwise exit with code 7. Can be repeated
    #[arg(long = "if", value_name = "CONDITION", group = "condition", value_parser = parse_test, help_heading = "Condition")]
    field_tests: Vec<Condition>,
    /// Only if the key, or the given path, does not exist; otherwise exit with code 7
    #[arg(long, group = "condition", help_heading = "Condition")]
    if_absent: bool,
    /// Only if the whole key still has this ETag (from `get --etag`); otherwise exit with code 7
    #[arg(long, value_name = "ETAG", group = "condition", conflicts_with = "if_absent", help_heading = "Condition")]
    if_match: Option<ETag>,
    /// Print the key's ETag after a conditional write
    #[arg(long, requires = "condition", help_heading = "Output")]
    etag: bool,
}

/// A write that is about to be reported.
pub(super) struct Report<'a> {
    /// The command's verb in the past tense.
    pub action: &'a str,
    pub key: &'a [u8],
    /// The dotted path that it has changed.
    pub path: &'a str,
    pub flags: &'a WriteFlags,
    pub client: &'a Client,
    pub json: bool,
}

impl ConditionFlags {
    pub(super) fn guard(&self) -> Guard {
        let on_tag = self.if_match.map(|etag| Condition::Matches(vec![etag])).or(self.if_absent.then_some(Condition::Absent));
        Guard::of(on_tag.into_iter().chain(self.field_tests.iter().cloned()))
    }

    /// Sends the write under these conditions, and [reports](ConditionFlags::report) it. `action` is the command's verb in the past
    /// tense.
    pub(super) async fn write(
        &self,
        action: &str,
        mut write: Write,
        flags: &WriteFlags,
        client: &Client,
        json: bool,
    ) -> Result<Option<Receipt>, Exit> {
        let key = write.key.clone();
        let path = write.change.path().to_string();
        write.options.guard = self.guard();
        self.report(write.send(client).await?, Report { action, key: &key, path: &path, flags, client, json })
    }

    /// Prints the receipt of a write, and any value that it has returned. Returns the receipt of a plain write.
    pub(super) fn report(&self, written: Written, report: Report<'_>) -> Result<Option<Receipt>, Exit> {
        let Report { action, key, path, flags, client, json } = report;
        let name = output::key_text(key);
        let target = if path.is_empty() { name } else { format!("path {path} of {name}") };
        let verdict = match written {
            Written::Plain(receipt) => return receipt::show(action, key, &receipt, flags, client, json).map(|()| Some(receipt)),
            written => written.into_verdict()?,
        };

        let value = if let Verdict::Applied { value: Some(found), .. } = &verdict { found.value.clone() } else { None };
        if json {
            let fields = verdict_json(key, &verdict, client);
            output::print_line(match &value {
                Some(value) => output::with_members(&fields, [("value", output::raw_json(&ValueJson::new(value)))]),
                None => fields.to_string(),
            })?;
        }

        self.check(key, &target, &verdict)?;
        if !json {
            self.show(action, key, &target, verdict, flags, client)?;
            value.as_ref().map(output::print_value).transpose()?;
        }
        Ok(None)
    }

    /// Exit code 7 if a condition was false. `target` names the key or its path.
    pub(super) fn check(&self, key: &[u8], target: &str, verdict: &Verdict) -> Result<(), Exit> {
        let Verdict::ConditionFailed { index, current } = verdict else { return Ok(()) };
        let name = output::key_text(key);
        Err(failed(&match (self.guard().conditions.get(*index), current) {
            (Some(Condition::Absent), _) => format!("{target} already exists"),
            (_, None) => format!("{name} does not exist"),
            (Some(Condition::Meets(text)), _) => format!("{name} does not meet `{text}`"),
            (_, Some(etag)) => format!("{name} has ETag {etag}"),
        }))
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

fn parse_test(text: &str) -> Result<Condition, FilterError> {
    Filter::default().parse(text).map(|()| Condition::Meets(text.to_string()))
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
            ("patch k.a --append 1 --if a>1 --if b=2 --if-absent --return", None),
            ("patch k.a 1 --if a=open", Some(ValueValidation)),
            ("patch k.a 1 --return -w all", Some(ArgumentConflict)),
            ("del --prefix k --if a=1", Some(ArgumentConflict)),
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
