//! The summary and exit code of a load or a verification.

use super::super::layout::{nonzero, plural};
use super::super::load_input::{InputError, Malformed};
use super::super::output::{eprint_line, key_label, print_line, with_key};
use super::Exit;
use super::source::{Repeat, Summary};
use super::verify::Verify;
use super::write::Load;
use serde_json::{Value as Json, json};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) fn load(load: &Load, elapsed: Duration, json: bool) -> Result<(), Exit> {
    let counts = &load.counts;
    let input = load.source.summary();
    let rejected = load.rejected();
    let acked = counts.acked.load(Relaxed);
    let resent = counts.resent.load(Relaxed);
    let retried = counts.retried.load(Relaxed);
    let expired = counts.expired.load(Relaxed);
    let unacked = counts.unacked.load(Relaxed);

    if json {
        let rejections: Json = rejected
            .first
            .iter()
            .map(|record| with_key(json!({ "line": record.line, "reason": record.reason }), &record.key))
            .collect();
        let fields = json!({
            "acked": acked, "issued_again": resent, "retried": retried, "refused": rejected.count, "refused_lines": rejections,
            "expired": expired, "unacked": unacked, "given_up": load.is_aborted(),
        });
        print_json(fields, &input, elapsed)?;
    } else {
        let counts = [
            (acked, "acknowledged"),
            (input.repeated.count, "with a repeated key"),
            (resent, "resent after an unknown outcome"),
            (retried, "retried"),
            (expired, "expired"),
            (rejected.count, "rejected"),
            (input.malformed.count, "malformed"),
            (unacked, "unacknowledged"),
        ];
        print_findings(&input);
        rejected
            .print("rejected record", |record| format!("line {}, key {}: {}", record.line, key_label(&record.key), record.reason));
        print_summary(&input, &counts, elapsed, &format!(", {:.0}/s", acked as f64 / elapsed.as_secs_f64().max(0.001)))?;
    }

    let not_loaded = input.malformed.count + rejected.count;
    if let Some(error) = &input.error {
        let outcome = if acked + unacked == 0 { "nothing was loaded" } else { "the records from there on were not loaded" };
        Err(unreadable(error, outcome))
    } else if load.is_aborted() || unacked > 0 {
        let count = plural(unacked, noun(&input));
        let rest = if load.is_aborted() { " and the rest of the file skipped" } else { "" };
        Err(Exit::new(
            Exit::UNAVAILABLE,
            format!("{count} unacknowledged{rest}: the cluster stayed down; rerun the load when it is up"),
        ))
    } else if not_loaded > 0 {
        Err(Exit::new(Exit::REFUSED, format!("{} not loaded", plural(not_loaded, noun(&input)))))
    } else {
        Ok(())
    }
}

pub(super) fn verification(verify: &Verify, elapsed: Duration, json: bool) -> Result<(), Exit> {
    let input = verify.source.summary();
    let (differing, first) = verify.differences();
    let paths = verify.sampled() as u64;
    let equal = verify.equal.load(Relaxed);
    let expired = verify.expired.load(Relaxed);
    let failures = [(differing, "mismatched"), (input.malformed.count, "malformed")];

    if json {
        let fields = json!({ "equal": equal, "paths": paths, "different": differing, "differences": first, "expired": expired });
        print_json(fields, &input, elapsed)?;
    } else {
        print_findings(&input);
        for difference in &first {
            eprint_line(difference);
        }
        let counts = [
            (paths, "paths sampled"),
            (equal, "reads matched"),
            (input.repeated.count, "with a repeated key"),
            (expired, "expired"),
        ];
        print_summary(&input, &[&counts[..], &failures].concat(), elapsed, "")?;
    }

    match (&input.error, nonzero(&failures)) {
        (Some(error), _) => Err(unreadable(error, "the verification is incomplete")),
        (None, Some(counts)) => Err(Exit::new(Exit::REFUSED, format!("verification failed: {counts}"))),
        (None, None) => Ok(()),
    }
}

fn noun(input: &Summary) -> &'static str {
    if input.is_line_based { "line" } else { "record" }
}

fn unreadable(InputError { line, reason, is_io }: &InputError, outcome: &str) -> Exit {
    let at = line.map(|line| format!(" at line {line}")).unwrap_or_default();
    let code = if *is_io { Exit::USAGE } else { Exit::REFUSED };
    Exit::new(code, format!("cannot read the input{at}: {reason}; {outcome}"))
}

fn print_findings(input: &Summary) {
    for note in &input.notes {
        eprint_line(format!("note: {note}"));
    }

    let malformed = format!("malformed {}", noun(input));
    input.malformed.print(&malformed, |Malformed { line, column, reason }| format!("line {line}, column {column}: {reason}"));
    input
        .repeated
        .print("repeat", |Repeat { line, key }| format!("line {line}, key {}: repeated; the last record wins", key_label(key)));
}

fn print_summary(input: &Summary, counts: &[(u64, &str)], elapsed: Duration, rate: &str) -> Result<(), Exit> {
    if input.error.is_some() && input.records == 0 {
        return Ok(());
    }
    let total = plural(if input.is_line_based { input.lines } else { input.records }, noun(input));
    print_line(format!("{total}: {}; {:.1} s{rate}", nonzero(counts).as_deref().unwrap_or("no records"), elapsed.as_secs_f64()))
}

/// Adds the fields that describe the input.
fn print_json(mut fields: Json, input: &Summary, elapsed: Duration) -> Result<(), Exit> {
    let Summary { lines, records, malformed, repeated, notes, error, .. } = input;
    let bad_lines = malformed.first.iter().map(|bad| json!({ "line": bad.line, "column": bad.column, "reason": bad.reason }));
    let repeated_lines = repeated.first.iter().map(|Repeat { line, key }| with_key(json!({ "line": line }), key));

    for (name, value) in [
        ("lines", json!(lines)),
        ("records", json!(records)),
        ("bad", json!(malformed.count)),
        ("bad_lines", bad_lines.collect()),
        ("repeated", json!(repeated.count)),
        ("repeated_lines", repeated_lines.collect()),
        ("notes", json!(notes)),
        ("input_error", json!(error.as_ref().map(|error| &error.reason))),
        ("input_error_line", json!(error.as_ref().and_then(|error| error.line))),
        ("seconds", json!(elapsed.as_secs_f64())),
    ] {
        fields[name] = value;
    }
    print_line(fields)
}
