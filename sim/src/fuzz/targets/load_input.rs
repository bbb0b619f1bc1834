//! Whole input files of `load`: envelopes, plain JSON objects and tables, in any encoding.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use clap::{Args, FromArgMatches};
use henge::message::Body;
use henge::unstable::cli::load_input::{Content, Entry, InputError, Options, Reader};
use henge::unstable::limits::KEY_BYTES_MAX;
use henge::unstable::vclock::{DocumentError, Path, leaves_from_json};
use std::collections::BTreeMap;

const DICTIONARY: &[&[u8]] = &[
    b"\"",
    b"\"\"",
    b"'",
    b"\\",
    b"\\\"",
    b":",
    b",",
    b";",
    b"\t",
    b"\r",
    b"\n",
    b"\r\n",
    b"[",
    b"]",
    b"{",
    b"}",
    b"id",
    b"\"id\":",
    b"sep=;\n",
    b"//",
    b"#",
    b"\"base64\":",
    b"\"expiry_ms\":",
    b"\xef\xbb\xbf",
    b"\xff\xfe",
    b"\xc2\xa0",
    b"\0",
];

const ENVELOPES: &[&str] = &[
    "'a' : {'n': 1}\n{\"key\":\"b\",\"value\":[1e3],\"expiry_ms\":5}\n",
    r#"{"key":{"base64":"/w=="},"base64":"AAE=","content_type":"image/png"}"#,
    r#"{"key":"z","type":"zset","value":{"a":1.5,"b":"-inf","c":2E-0}}"#,
    r#"[{"key":"n","counter":-3}, {"key":"s","set":["a",{"base64":"/w=="}]}, {"key":"t","text":"hi"}]"#,
];
const OBJECTS: &[&str] = &[
    "{\"id\":\"007\",\"n\":[1,{}]}\r\n\r\n{\"id\":1e3}\r\n",
    "{\"id\":{\"$oid\":\"65f0\"},\"n\":1}\n",
    "// people\n[\n  {\"id\": \"a\\\"]\", \"b\": {}},\n  {\"id\": 2},\n]\n",
    "[{\"id\":1,\"key\":\"a\",\"flags\":0,\"value\":\"AA==\"}]",
    "{\n  \"id\": 1\n}\n{\n  \"id\": 2\n}\n",
];
const NESTED_KEYS: &[&str] =
    &["{\"a\":[{\"id\":\"x\"},2]}\n{\"a.0.id\":3}\n", "[{\"a\": {\"0\": {\"id\": {\"$oid\": \"65f0\"}}}}]"];
const UNNAMED_KEYS: &[&str] = &[",n\n0,a\n1,b\n", "People;;\r\n;n;\r\nx;1;2\r\n"];
const TABLES: &[&str] = &[
    ",id,n\n0,a,1\n",
    "id,n\n007,1\n\"a\"\"\r\nb\",\n",
    "sep=;\r\nPeople\r\n;\r\nn;id;\r\nTRUE;x;\r\n",
    "n\tid\r[1]\té\r",
    "id, n\n\"a\" , 2\n",
];
const ESCAPED_TABLES: &[&str] =
    &["1,say \\\"hi\\\"\r\n2,\"a, \\\"b\\\"\"\r\n", "a\\;b;c:\\\\d\\\n\\d\n", "sep=|\nID|n\n1|\"\"\"\"\n"];
const CQLSH_TABLES: &[&str] = &["1,10\\\\xa0km\r\n2,\"a,\\\\n\\\\\\\\\"\r\n"];
const COMPOSITE_KEYS: &[&str] = &[
    "a,b\nx:y,z\nx,y:z\nx\\,:y\nx\\:,y\n",
    "{\"a\":\"x:\",\"b\":\"y\"}\n{\"a\":\"x\",\"b\":\":y\"}\n{\"a\":\"x\\\\\",\"b\":\":y\"}\n",
];

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, check| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // Fixed buffers, and a message or a candidate header for as little as two bytes.
        memory_max: |bytes| (192 << 10) + 400 * bytes,
    };
    vec![
        target("load-envelopes", || seeds(ENVELOPES), |input, probe| check(input, probe, "")),
        target("load-objects", || seeds(OBJECTS), |input, probe| check(input, probe, "--key id")),
        target("load-tables", || seeds(TABLES), |input, probe| check(input, probe, "--key id --parse n")),
        target("load-nested-keys", || seeds(NESTED_KEYS), |input, probe| check(input, probe, "--key a.0.id")),
        target("load-unnamed-keys", || seeds(UNNAMED_KEYS), |input, probe| check(input, probe, "--key column1")),
        target(
            "load-escaped-tables",
            || seeds(ESCAPED_TABLES),
            |input, probe| check(input, probe, r"--key id --columns id,n --escape \"),
        ),
        target(
            "load-cqlsh-tables",
            || seeds(CQLSH_TABLES),
            |input, probe| check(input, probe, "--key id --columns id,n --backslashes cqlsh"),
        ),
        target("load-composite-keys", || seeds(COMPOSITE_KEYS), check_composite_keys),
    ]
}

fn seeds(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).chain([utf16(texts[0])]).collect()
}

fn utf16(text: &str) -> Vec<u8> {
    [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect()
}

fn read_all(input: &[u8], options: &Options) -> Result<Vec<Entry>, InputError> {
    let mut reader = Reader::new(input, options)?;
    std::iter::from_fn(|| reader.read().transpose()).collect()
}

fn parse_flags(flags: &str) -> Options {
    let command = Options::augment_args(clap::Command::new("load").no_binary_name(true));
    Options::from_arg_matches(&command.get_matches_from(flags.split_whitespace())).expect("the flags are valid")
}

/// Also checks that records with one key agree in both of its parts.
fn check_composite_keys(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let flags = "--key a --key b";
    let outcome = check(input, probe, flags)?;

    let mut parts_by_key = BTreeMap::new();
    for record in read_all(input, &parse_flags(flags)).into_iter().flatten().flatten() {
        let Content::Body(Body::Json(json)) = &record.content else { return Err(format!("{record:?} is no document")) };
        let document: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
        let (Some(a), Some(b)) = (document["a"].as_str(), document["b"].as_str()) else { continue };

        let parts = (a.to_owned(), b.to_owned());
        if *parts_by_key.entry(record.key.clone()).or_insert_with(|| parts.clone()) != parts {
            return Err(format!("{record:?} has the key of a record with other parts"));
        }
    }
    Ok(outcome)
}

fn check(input: &[u8], probe: &mut Probe, flags: &str) -> Result<Outcome, String> {
    let options = parse_flags(flags);
    let entries = match probe.decode(|| read_all(input, &options)) {
        Ok(entries) => entries,
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error.reason.chars().take(16).collect::<String>(), &[]))),
    };
    if let Ok(text) = std::str::from_utf8(input)
        && read_all(&utf16(text.strip_prefix('\u{feff}').unwrap_or(text)), &options).as_ref() != Ok(&entries)
    {
        return Err("the same text in UTF-16 is read differently".into());
    }
    let records: Vec<_> = entries.iter().flatten().collect();
    if !records.is_sorted_by_key(|record| record.line) {
        return Err(format!("line numbers decrease in {records:?}"));
    }
    for record in &records {
        let is_refused =
            |json| matches!(leaves_from_json(json, &Path::ROOT), Err(DocumentError::Syntax { .. } | DocumentError::TooDeep { .. }));
        if !(1..=KEY_BYTES_MAX).contains(&record.key.len())
            || matches!(&record.content, Content::Body(Body::Json(json)) if is_refused(json))
        {
            return Err(format!("{record:?} is refused by the store"));
        }
    }
    let class = outcome_class("records", &[records.len(), entries.len()]);
    Ok(if records.is_empty() { Outcome::Rejected(class) } else { Outcome::Accepted(class) })
}
