//! Progress and summary output of `backup` and `restore`. `export` shows the same progress.

use crate::backup::{Losses, Origin, Reader, Totals};
use crate::cli::layout::plural;
use crate::cli::output::{bytes_text, key_text};
use crate::message::{database_suffix, key_name};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::{Value, json};
use std::io::Read;
use std::time::Duration;

/// Keys beyond this number are counted but not listed.
pub(in crate::cli) const KEYS_LISTED: usize = 20;

/// A finished backup.
pub(in crate::cli) struct Summary {
    pub format: u32,
    /// True if it has the S3 bucket of its prefix.
    pub has_bucket: bool,
    pub origin: Origin,
    pub totals: Totals,
    /// The number of function libraries.
    pub libraries: usize,
    pub losses: Losses,
}

impl Summary {
    /// The summary of a backup that has been read to its last record, which has these counts.
    pub fn of(reader: &Reader<impl Read>, totals: Totals, losses: Losses) -> Summary {
        Summary {
            format: reader.format(),
            has_bucket: reader.bucket().is_some(),
            origin: reader.origin().clone(),
            totals,
            libraries: reader.libraries().len(),
            losses,
        }
    }

    /// `3 keys with prefix "a" and 1 large object (2.0 MiB)`
    pub fn contents(&self) -> String {
        let mut text = plural(self.totals.keys, "key");
        if key_name(&self.origin.prefix).is_empty() {
            text += &database_suffix(&self.origin.prefix);
        } else {
            text += &format!(" with prefix {}", quoted(&self.origin.prefix));
        }

        if self.has_bucket {
            text += " and their S3 bucket";
        }
        if self.totals.objects > 0 {
            text +=
                &format!(", including {} ({})", plural(self.totals.objects, "large object"), bytes_text(self.totals.object_bytes));
        }
        match self.libraries {
            0 => text,
            1 => text + ", and 1 function library",
            count => format!("{text}, and {count} function libraries"),
        }
    }

    /// Describes what a partial backup lacks.
    pub fn losses(&self) -> Option<String> {
        let Losses { missing_partitions, damaged_keys } = self.losses;
        let partitions =
            (missing_partitions > 0).then(|| format!("too few replicas of {}", plural(missing_partitions, "partition")));
        let keys = (damaged_keys > 0).then(|| plural(damaged_keys, "damaged key"));
        let losses = Vec::from_iter(partitions.into_iter().chain(keys));
        (!losses.is_empty()).then(|| format!("its data directories had {}", losses.join(" and ")))
    }

    /// The summary as one line of JSON, with the members of the object `more`.
    pub fn json(&self, mut more: Value) -> String {
        more["backup"] = self.to_json();
        more.to_string()
    }

    fn to_json(&self) -> Value {
        let Summary { format, origin, totals, libraries, losses, .. } = self;
        json!({
            "format": format, "cluster": origin.cluster.to_string(), "started_ms": origin.started_ms,
            "prefix": key_text(&origin.prefix), "libraries": libraries,
            "keys": totals.keys, "objects": totals.objects, "object_bytes": totals.object_bytes,
            "missing_partitions": losses.missing_partitions, "damaged_keys": losses.damaged_keys,
        })
    }
}

/// A key in quotes, with control characters escaped.
pub(in crate::cli) fn quoted(key: &[u8]) -> String {
    let name = key_name(key);
    let text = std::str::from_utf8(name).map_or_else(|_| format!("\"{}\"", name.escape_ascii()), |text| format!("{text:?}"));
    text + &database_suffix(key)
}

/// Progress on standard error, if that is a terminal: a bar if `length` is known, and the message.
pub(in crate::cli) fn progress(length: Option<u64>) -> ProgressBar {
    let (bar, template) = match length {
        Some(length) => (ProgressBar::new(length), "{bar:32} {percent:>3} %  {msg}  {elapsed} elapsed, {eta} left"),
        None => (ProgressBar::no_length(), "{spinner} {msg}  {elapsed} elapsed"),
    };
    let bar = bar.with_style(ProgressStyle::with_template(template).expect("the template is valid"));
    bar.enable_steady_tick(Duration::from_millis(200));
    bar.with_finish(ProgressFinish::AndClear)
}

/// Whether to show this count of keys. Formatting a message takes longer than handling a key.
pub(in crate::cli) fn is_milestone(keys: u64) -> bool {
    keys < 1_000 || keys.is_multiple_of(1_000)
}
