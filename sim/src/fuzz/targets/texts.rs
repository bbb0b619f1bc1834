//! Text targets: documents, patches, paths, filters, `load` lines and text-encoded contexts.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use bytes::Bytes;
use henge::message::{Body, Found};
use henge::unstable::cli::load_input::{Content, parse_record};
use henge::unstable::limits::DOCUMENT_PATH_BYTES_MAX;
use henge::unstable::ops::{Filter, FilterError};
use henge::unstable::vclock::{
    Actor, DocumentError, Dot, DotSet, Entry, ExpiresAt, Kind, Leaf, Path, PreparedEdit, SignedContext, Timestamp, Value,
    leaves_from_json, merge_patch, pack, prepare_edit, render, set, unpack,
};

const CONDITION_DICTIONARY: &[&[u8]] = &[
    b" in [",
    b"]",
    b",",
    b" has ",
    b" exists",
    b" missing",
    b"=",
    b"!=",
    b"<",
    b">=",
    b" ",
    b".",
    b"\\",
    b"\"",
    b"-0",
    b"e9",
    b"null",
    b"\xc3\xa4",
];

const JSON_DICTIONARY: &[&[u8]] = &[
    b"{",
    b"}",
    b"[",
    b"]",
    b",",
    b":",
    b"\"\"",
    b"\"a\":",
    b"{\"a\":",
    b"{\"a\":{\"b\":[",
    b"null",
    b"true",
    b"false",
    b"-0",
    b"1e400",
    b"0.10",
    b"12345678901234567890123",
    b"\\u0000",
    b"\\u0001",
    b"\\ud83d\\ude00",
    b"\\ud800",
    b"\\udc00",
    b"\\\\",
    b"\\\"",
    b"\\/",
    b"\"$serde_json::private::Number\":\"1\"",
    b" \t\r\n",
    b"\xf0\x9f\x98\x80",
    b"\xef\xbb\xbf",
    b"\x7f",
    b"[[[[[[[[[[[[[[[[",
    b"{\"\":{\"\":{\"\":{\"\":{\"\":",
];

const PATH_DICTIONARY: &[&[u8]] =
    &[b".", b"..", b"\\.", b"\\\\", b"\\e", b".\\e.", b"a.b", b"\x01\x01", b"\x01\x02", b"\x00", b"\xc3\xa9", b"\xf0\x9f\x98\x80"];

const LINE_DICTIONARY: &[&[u8]] = &[
    b"'",
    b"\"",
    b" : ",
    b";",
    b",",
    b"{",
    b"}",
    b"[",
    b"]",
    b"{'a':",
    b"{\"key\": \"k\", \"value\": ",
    b"\"key\":",
    b"\"value\":",
    b"True",
    b"False",
    b"None",
    b"null",
    b"\\'",
    b"\\x41",
    b"\\x00",
    b"\\U0001F600",
    b"\\U00110000",
    b"\\ud83d\\ude00",
    b"\\ud800",
    b"\\n",
    b"#",
    b"\xef\xbb\xbf",
    b"\xc2\xa0",
    b"\xe2\x80\xa8",
    b"-0.5e+10",
    b"1_000",
    b"\xd9\xa1",
    b"\r\n",
];

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, dictionary, check, memory_max| Target {
        name,
        seeds,
        dictionary,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max,
    };
    vec![
        target("documents", documents, JSON_DICTIONARY, check_document, leaves_memory_max),
        target("patches", documents, JSON_DICTIONARY, check_patch, leaves_memory_max),
        target("paths", paths, PATH_DICTIONARY, check_path, |bytes| 512 + 8 * bytes),
        target("filters", conditions, CONDITION_DICTIONARY, check_condition, |bytes| 2_048 + 64 * bytes),
        // An object member takes as few as five bytes of input, but needs a `String` and a tree slot in memory.
        target("load", load_lines, LINE_DICTIONARY, check_line, |bytes| 2_048 + 48 * bytes),
        target("tokens", tokens, &[b"-", b"_", b"=", b" ", b"AAAA"], check_token, |bytes| 256 + 2 * bytes),
    ]
}

/// A five-byte member becomes a leaf of about 200 bytes, plus vector growth. Paths have a separate limit, also subject to vector
/// growth.
fn leaves_memory_max(bytes: usize) -> usize {
    2_048 + 160 * bytes + (2_100 * bytes).min(3 * DOCUMENT_PATH_BYTES_MAX)
}

fn documents() -> Vec<Vec<u8>> {
    let deep = ["{\"a\":".repeat(64), "1".into(), "}".repeat(64)].concat();
    let arrays = ["[".repeat(64), "]".repeat(64)].concat();
    let wide: Vec<String> = (0..50).map(|n| format!("\"{n}\":{n}")).collect();
    let long = format!("{{\"{}\":{{\"a\":1,\"b\":{{}},\"c\":[2]}}}}", "x".repeat(1_000));
    let generated = [deep, arrays, format!("{{{}}}", wide.join(",")), long].map(String::into_bytes);
    lines(include_str!("../../../corpus/documents.txt")).into_iter().chain(generated).collect()
}

fn paths() -> Vec<Vec<u8>> {
    lines(include_str!("../../../corpus/paths.txt")).into_iter().chain([b"a\0b\x01\x01\0".to_vec(), b"\0".to_vec()]).collect()
}

fn conditions() -> Vec<Vec<u8>> {
    lines("a>=100\nb.0 = \"x\"\nb.1.c!=null\na\\=b\\.c<-1.5e-3\n=true\n")
}

/// A refusal has a position inside the text, and an accepted condition can be tested.
fn check_condition(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let mut filter = Filter::default();
    match probe.decode(|| filter.parse(&text)) {
        Err(FilterError::Malformed { position, reason }) if (1..=text.chars().count() + 1).contains(&position) => {
            Ok(Outcome::Rejected(outcome_class(&reason, &[])))
        }
        Err(error) => Err(format!("{text:?} was refused without a valid position: {error}")),
        Ok(()) => {
            let value = Some(Value::Json(r#"{"a":100,"b":["x",{"c":false}]}"#.into()));
            let (conflicts, context, dots) = Default::default();
            let found = Found { value, conflicts, hidden: 0, context, answered: 1, agreed: 1, dots, stood_in: 0, expiry_ms: 0 };
            Ok(Outcome::Accepted(filter.matches(&found).into()))
        }
    }
}

fn load_lines() -> Vec<Vec<u8>> {
    lines(include_str!("../../../corpus/load.txt"))
}

fn tokens() -> Vec<Vec<u8>> {
    super::examples("sealed").iter().map(|signed| SignedContext::to_text(signed).into_bytes()).chain([b"Zm9v".to_vec()]).collect()
}

/// An entry of these leaves, written by a different actor in each round.
fn entry_from_leaves(leaves: &[Leaf], round: u64) -> Entry {
    let dot = |n| Dot { actor: Actor(round), counter: 7 << 32 | (n + 1) };
    let version = |(n, leaf): (u64, &Leaf)| leaf.clone().stamp(dot(n), Timestamp(round << 16), ExpiresAt::NEVER);
    Entry::new((0..).zip(leaves).map(version).collect::<Vec<_>>(), DotSet::new())
}

/// Renders an entry as JSON, or `None` if it is empty. A single document must not produce siblings or raw bytes.
fn render_json(entry: &Entry) -> Result<Option<Bytes>, String> {
    let Some(rendered) = render(entry, &Path::ROOT, 0, false) else { return Ok(None) };
    match rendered.value {
        Some(Value::Json(text)) if rendered.conflicts.is_empty() => Ok(Some(text)),
        _ => Err(format!("a single document renders as {rendered:?}")),
    }
}

fn error_class(error: &DocumentError) -> u64 {
    match error {
        DocumentError::PathTooLong { .. } => outcome_class("a path is too long", &[]),
        other => outcome_class(&other.to_string(), &[]),
    }
}

fn check_document(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let leaves = match probe.decode(|| leaves_from_json(input, &Path::ROOT)) {
        Ok(leaves) => leaves,
        Err(error) => return Ok(Outcome::Rejected(error_class(&error))),
    };
    let entry = entry_from_leaves(&leaves, 1);
    if entry.live().len() != leaves.len() || unpack(&pack(&entry)).as_ref() != Ok(&entry) {
        return Err(format!("{leaves:?} do not round-trip through an entry"));
    }
    let text = render_json(&entry)?.ok_or("the document renders as empty")?;
    let reparsed = leaves_from_json(&text, &Path::ROOT).map_err(|error| format!("cannot parse the rendered {text:?}: {error}"))?;
    if reparsed != leaves || render_json(&entry_from_leaves(&reparsed, 1))? != Some(text.clone()) {
        return Err(format!("the rendered {text:?} parses as {reparsed:?} instead of {leaves:?}"));
    }
    // Paths into arrays select well-formed parts of the stored text.
    for leaf in leaves.iter().filter(|leaf| leaf.kind == Kind::Array).take(4) {
        let Ok(first) = leaf.path.push("0") else { continue };
        match render(&entry, &first, 0, false).and_then(|rendered| rendered.value) {
            None if leaf.value == "[]" => {}
            Some(Value::Json(element))
                if leaf.value[1..].starts_with(&element) && b",]".contains(&leaf.value[1 + element.len()]) => {}
            other => return Err(format!("the first element of {:?} is read as {other:?}", leaf.value)),
        }
    }
    // Parse again under a path prefix, which may legitimately exceed a limit.
    let path = Path::parse("a.b").expect("a valid path");
    if let Ok(nested) = probe.decode(|| leaves_from_json(input, &path))
        && (nested.len() != leaves.len() || !nested.iter().all(|leaf| path.contains(&leaf.path)))
    {
        return Err(format!("under a path prefix the document parses as {nested:?}"));
    }
    let depth = leaves.iter().map(|leaf| leaf.path.depth()).max().unwrap_or(0);
    Ok(Outcome::Accepted(outcome_class("document", &[leaves.len(), depth, leaves[0].kind as usize])))
}

/// Applies a prepared patch to an entry.
fn patched(entry: &Entry, draft: &PreparedEdit, round: u64) -> Entry {
    let (mut versions, context) = entry.clone().split();
    versions.retain(|version| !draft.covers.contains(&version.dot));
    versions.extend(entry_from_leaves(&draft.leaves, round).split().0);
    Entry::new(versions, context)
}

fn check_patch(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let path = Path::parse("a.b").expect("a valid path");
    let _ = probe.decode(|| set(path, input));
    let changes = match probe.decode(|| merge_patch(input)) {
        Ok(changes) => changes,
        Err(error) => return Ok(Outcome::Rejected(error_class(&error))),
    };
    let before = leaves_from_json(br#"{"a":{"b":1,"c":[2]},"d":"x","e":{}}"#, &Path::ROOT).expect("a valid document");
    for view in [Entry::default(), entry_from_leaves(&before, 1)] {
        let once = patched(&view, &prepare_edit(&view, &changes), 2);
        let twice = patched(&once, &prepare_edit(&once, &changes), 3);
        let (once, twice) = (render_json(&once)?, render_json(&twice)?);
        if once != twice {
            return Err(format!("the patch is not idempotent: {once:?}, then {twice:?}"));
        }
        if let Some(text) = once {
            leaves_from_json(&text, &Path::ROOT).map_err(|error| format!("cannot parse the patched {text:?}: {error}"))?;
        }
    }
    Ok(Outcome::Accepted(outcome_class("patch", &[changes.len()])))
}

fn check_path(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let encoded = Bytes::copy_from_slice(input);
    let (mut class, mut accepted) = (0, false);
    match probe.decode(|| Path::from_encoded(encoded)) {
        Err(error) => class ^= outcome_class(&error.to_string(), &[]),
        Ok(path) if path.as_bytes() != input => return Err("accepted a non-canonical path encoding".into()),
        Ok(path) if Path::parse(&path.to_text()).as_ref() != Ok(&path) => {
            return Err(format!("{path:?} does not round-trip through text"));
        }
        Ok(path) => {
            accepted = true;
            class ^= outcome_class("encoded", &[path.depth()]);
        }
    }
    if let Ok(text) = std::str::from_utf8(input) {
        match probe.decode(|| Path::parse(text)) {
            Err(error) => class ^= outcome_class(&format!("text: {error}"), &[]),
            Ok(path) if path.to_text() != text => {
                return Err(format!("accepted {text:?}, a non-canonical form of {:?}", path.to_text()));
            }
            Ok(path) => {
                let checked = Path::from_encoded(Bytes::copy_from_slice(path.as_bytes()));
                if checked.as_ref() != Ok(&path) || Path::from_segments(path.segments()).as_ref() != Ok(&path) {
                    return Err(format!("{path:?} does not round-trip through bytes or segments"));
                }
                if path.ancestors().any(|ancestor| !ancestor.contains(&path)) {
                    return Err(format!("{path:?} is not contained in all its ancestors"));
                }
                accepted = true;
                class ^= outcome_class("text", &[path.depth()]);
            }
        }
    }
    Ok(if accepted { Outcome::Accepted(class) } else { Outcome::Rejected(class) })
}

/// Encodes a JSON string literal.
fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            c if c.is_control() => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out + "\""
}

fn check_line(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Ok(text) = std::str::from_utf8(input) else { return Ok(Outcome::Rejected(outcome_class("no text", &[]))) };
    let record = match probe.decode(|| parse_record(text, 1)) {
        Ok(record) => record,
        // The offset must be within the line or just past its end.
        Err((at, reason)) if !text.is_char_boundary(at) => return Err(format!("offset {at}: {reason}")),
        Err((_, reason)) => return Ok(Outcome::Rejected(outcome_class(&reason.chars().take(24).collect::<String>(), &[]))),
    };
    let (Ok(key), Content::Body(Body::Json(json))) = (std::str::from_utf8(&record.key), &record.content) else {
        return Ok(Outcome::Accepted(outcome_class("no document", &[])));
    };

    let json = std::str::from_utf8(json).map_err(|error| format!("{record:?}: {error}"))?;
    for equivalent in [format!("{} : {json}", quoted(key)), format!("{{\"value\":{json},\"key\":{}}}\r\n", quoted(key))] {
        if !parse_record(&equivalent, 1).is_ok_and(|other| other.key == record.key && other.content == record.content) {
            return Err(format!("{equivalent:?} does not parse as {record:?}"));
        }
    }
    match leaves_from_json(json.as_bytes(), &Path::ROOT) {
        Err(error @ (DocumentError::Syntax { .. } | DocumentError::TooDeep { .. })) => {
            Err(format!("{json:?} is refused by the store: {error}"))
        }
        _ => Ok(Outcome::Accepted(outcome_class("line", &[key.len(), json.len()]))),
    }
}

fn check_token(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Ok(text) = std::str::from_utf8(input) else { return Ok(Outcome::Rejected(outcome_class("no text", &[]))) };
    match probe.decode(|| SignedContext::from_text(text)) {
        Err(error) => Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[text.len() % 4]))),
        Ok(signed) if SignedContext::to_text(&signed) != text.trim() => Err(format!("accepted the non-canonical {text:?}")),
        Ok(signed) => Ok(Outcome::Accepted(outcome_class("token", &[signed.len()]))),
    }
}
