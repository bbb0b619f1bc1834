//! A peer's log on standard error.
//!
//! Events quote what clients have sent. They are escaped here, so that no call site can let a client forge a line or control the
//! reader's terminal.

use super::options::LogFormat;
use crate::wire::{escaped, escaped_json};
use std::io::{self, IsTerminal, Write};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

/// The filter of the running process.
pub(super) struct LogFilter(reload::Handle<Targets, Registry>);

impl LogFilter {
    pub fn set(&self, filter: Targets) {
        self.0.reload(filter).expect("the process's subscriber is never dropped");
    }
}

/// Installs the process's subscriber. The default format is text.
pub(super) fn start(format: Option<LogFormat>, filter: Targets) -> LogFilter {
    // Reporting a failed write would panic when standard error is a closed pipe or on a full disk.
    let events = tracing_subscriber::fmt::layer().with_target(false).log_internal_errors(false);
    let events = match format {
        Some(LogFormat::Json) => events.json().with_writer(|| EscapedJson).boxed(),
        _ => events.fmt_fields(EscapedFields).with_writer(io::stderr).with_ansi(io::stderr().is_terminal()).boxed(),
    };

    let (filter, handle) = reload::Layer::new(filter);
    tracing_subscriber::registry().with(filter).with(events).init();
    LogFilter(handle)
}

/// Formats the message and the fields of a text event.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escaped(text))
    }
}

/// Writes whole JSON events. JSON requires escapes only below U+0020. This adds the others, which a parser undoes.
struct EscapedJson;

impl Write for EscapedJson {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(escaped_json(event).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
