//! Command output: values on standard output, diagnostics on standard error.

use super::Exit;
use crate::gateway::json::{ValueJson, checksum_text, to_json};
pub(super) use crate::gateway::text::{bytes_text, duration_text};
use crate::message::{DatabaseId, Manifest, Value, database_suffix, key_name};
use crate::vclock::json_text;
use crate::wire::{escaped, escaped_except, escaped_json};
use jsonformat::Indentation;
use std::collections::BTreeMap;
use std::io::{ErrorKind, IsTerminal, Write};

tokio::task_local! {
    static STREAMING: ();
}

/// Runs a command with unbounded output. It ends quietly, with exit code 0, when a reader such as `head` closes the pipe.
pub(super) async fn streaming(command: impl Future<Output = Result<(), Exit>>) -> Result<(), Exit> {
    STREAMING.scope((), command).await
}

/// Writes to standard output and flushes. Outside [`streaming`], a closed pipe only discards the output, so that the command finishes its
/// work and returns its real exit code.
pub(super) fn print(bytes: &[u8]) -> Result<(), Exit> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => STREAMING.try_with(|()| Err(Exit::silent(0))).unwrap_or(Ok(())),
        Err(error) => Err(Exit::new(Exit::REFUSED, format!("cannot write to standard output: {error}"))),
    }
}

/// Like [`print`], for lines that may be JSON. On a terminal, it also escapes the control characters that JSON allows in a string.
pub(super) fn print_escaping_json(lines: &[u8]) -> Result<(), Exit> {
    if std::io::stdout().is_terminal() { print(escaped_json(lines).as_bytes()) } else { print(lines) }
}

/// Writes one line to standard output. Unless it is JSON, the caller must pass stored text through [`escaped`].
pub(super) fn print_line(line: impl std::fmt::Display) -> Result<(), Exit> {
    print_escaping_json(format!("{line}\n").as_bytes())
}

/// Prints a diagnostic as one escaped line on standard error, ignoring write errors.
pub(super) fn eprint_line(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "{}", escaped(line.to_string()));
}

/// Like [`eprint_line`], for a diagnostic that has line breaks of its own.
pub(super) fn eprint_lines(text: impl std::fmt::Display) {
    for line in text.to_string().lines() {
        eprint_line(line);
    }
}

/// Prints a diagnostic only if standard error is a terminal.
pub(super) fn eprint_if_terminal(line: impl std::fmt::Display) {
    if std::io::stderr().is_terminal() {
        eprint_line(line);
    }
}

/// Renders a value without a trailing newline: bytes verbatim, strings unquoted, and other scalars and documents as JSON.
pub(super) fn value_bytes(value: &Value, indented: bool) -> Vec<u8> {
    match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => bytes.to_vec(),
        Value::Typed(typed) => typed.bytes().to_vec(),
        Value::Set(_) => raw_json(&ValueJson::new(value)).into_bytes(),
        Value::Json(json) => match json.first() {
            Some(b'"') => serde_json::from_slice::<String>(json).map_or_else(|_| json.to_vec(), String::into_bytes),
            Some(b'{' | b'[') if indented => indent(json),
            _ => json.to_vec(),
        },
    }
}

/// Puts each member and element on its own line. Unlike `serde_json::Value`, this keeps their order and the digits of numbers.
fn indent(json: &[u8]) -> Vec<u8> {
    jsonformat::format(&String::from_utf8_lossy(json), Indentation::TwoSpace).trim_end().into()
}

/// Stands in for the bytes of a large object.
pub(super) fn object_text(manifest: &Manifest) -> String {
    let details = [escaped(&manifest.content_type), manifest.data_checksum().map(checksum_text).unwrap_or_default()];
    let details: String = details.iter().filter(|detail| !detail.is_empty()).map(|detail| format!(", {detail}")).collect();
    format!("(large object: {} bytes{details})", manifest.length)
}

/// Prints a value and a newline on standard output. Only on a terminal is it escaped, and do raw bytes get the newline.
pub(super) fn print_value(value: &Value) -> Result<(), Exit> {
    let is_terminal = std::io::stdout().is_terminal();
    let mut out = value_bytes(value, is_terminal);
    if is_terminal {
        out = escaped_except(&out, &['\n', '\t']).into_bytes();
    }

    if !matches!(value, Value::Bytes(_) | Value::Typed(_)) || (is_terminal && !out.ends_with(b"\n")) {
        out.push(b'\n');
    }
    print(&out)
}

/// The JSON object `summary` with further members. They stay text, because `serde_json::Value` would round stored numbers.
pub(super) fn with_members<const N: usize>(summary: &serde_json::Value, members: [(&str, String); N]) -> String {
    let summary = summary.as_object().into_iter().flatten().map(|(name, member)| (&**name, raw_json(member)));
    String::from_utf8(json_text::object(summary.chain(members).collect::<BTreeMap<_, _>>())).expect("all of it is text")
}

/// Serializes to JSON text.
pub(super) fn raw_json(value: &impl serde::Serialize) -> String {
    String::from_utf8_lossy_owned(to_json(value))
}

/// Decodes the name of a key for JSON or a diagnostic, replacing invalid UTF-8.
pub(super) fn key_text(key: &[u8]) -> String {
    String::from_utf8_lossy(key_name(key)).into_owned()
}

/// Adds `key` to a JSON object, and `db` unless that is 0.
pub(super) fn with_key(mut object: serde_json::Value, key: &[u8]) -> serde_json::Value {
    object["key"] = key_text(key).into();
    with_database(object, key)
}

/// Adds a key's `db` to a JSON object, unless that is 0.
pub(super) fn with_database(mut object: serde_json::Value, key: &[u8]) -> serde_json::Value {
    if let database @ 1.. = DatabaseId::of(key).index() {
        object["db"] = database.into();
    }
    object
}

/// The name of a key for a terminal, and its database unless that is 0.
pub(super) fn key_label(key: &[u8]) -> String {
    escaped(key_name(key)) + &database_suffix(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn json(text: &'static str) -> Value {
        Value::Json(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn indenting_keeps_strings_numbers_and_order() {
        let shown = indent(br#"{"z":{"b\"{,":[1,2.50],"c":[]},"d":{},"e":"x\\"}"#);
        let expected = "{\n  \"z\": {\n    \"b\\\"{,\": [\n      1,\n      2.50\n    ],\n    \"c\": []\n  },\n  \"d\": {},\n  \"e\": \"x\\\\\"\n}";
        assert_eq!(String::from_utf8(shown).unwrap(), expected);
    }

    #[test]
    fn a_string_is_printed_as_its_text_and_a_number_as_it_was_written() {
        assert_eq!(value_bytes(&json(r#""a \"b\"\n""#), true), b"a \"b\"\n");
        assert_eq!(value_bytes(&json("12345678901234567890.10"), true), b"12345678901234567890.10");
        assert_eq!(value_bytes(&json(r#"{"a":1}"#), false), br#"{"a":1}"#);
        assert_eq!(value_bytes(&json(r#"{"a":1}"#), true), b"{\n  \"a\": 1\n}");
        assert_eq!(value_bytes(&Value::Bytes(Bytes::from_static(b"\"x\"")), true), b"\"x\"");
    }

    #[test]
    fn json_output_distinguishes_bytes_from_documents() {
        let value_json = |value: &Value| raw_json(&ValueJson::new(value));
        assert_eq!(value_json(&json(r#"{"a":1.0}"#)), r#"{"a":1.0}"#);
        assert_eq!(value_json(&Value::Bytes(Bytes::from_static(b"hi"))), r#"{"text":"hi"}"#);
        assert_eq!(value_json(&Value::Bytes(Bytes::from_static(b"\xff\xfe"))), r#"{"base64":"//4="}"#);
        let typed = Value::Typed(crate::message::Typed::new("image/png", b"\xff\xfe").unwrap());
        assert_eq!(value_json(&typed), r#"{"content_type":"image/png","base64":"//4="}"#);
        assert_eq!(value_bytes(&typed, true), b"\xff\xfe");
        let names = Value::Set(crate::message::Members::new([&b"a"[..], b"\xff"]));
        assert_eq!(value_bytes(&names, true), br#"["a",{"base64":"/w=="}]"#);
    }
}
