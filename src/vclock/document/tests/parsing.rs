//! Tests that documents round-trip and that invalid JSON is rejected.

use super::*;
use serde_json::value::RawValue;

#[test]
fn documents_and_their_subtrees_round_trip() {
    let (leaves_seen, largest) = (Cell::new(0), Cell::new(0));
    check("documents", 3_000, (doc(), path()), |(doc, at)| {
        for text in [doc.text(), doc.unnormalized_text()] {
            let mut key = TestKey::default();
            let prepared = key.change(&set(at.clone(), text.as_bytes()).unwrap());
            prop_assert_eq!(prepared.leaves.len(), doc.leaf_count());
            prop_assert!(prepared.leaves.is_sorted_by(|a, b| a.path < b.path));
            prop_assert_eq!(key.text(&at), Some(doc.text()));
            leaves_seen.set(leaves_seen.get() + prepared.leaves.len());
            largest.set(largest.get().max(prepared.leaves.len()));
            if let Object(members) = &doc {
                for (name, member) in members {
                    prop_assert_eq!(key.text(&at.push(name).unwrap()), Some(member.text()));
                }
            }
            for ancestor in at.ancestors() {
                let ending = doc.text() + &"}".repeat(at.depth() - ancestor.depth());
                prop_assert!(key.text(&ancestor).unwrap().ends_with(&ending));
            }
        }
        Ok(())
    });
    println!("  {} leaves, at most {}", leaves_seen.get(), largest.get());
}

#[test]
fn rendered_text_is_valid_json() {
    check("documents as serde_json reads them", 1_000, doc(), |doc| {
        let text = TestKey::with(&doc.unnormalized_text()).text(&Path::ROOT).unwrap();
        let read = |text: &str| Reference::of(text.as_bytes()).unwrap().0;
        prop_assert_eq!(read(&text), read(&doc.unnormalized_text()));
        prop_assert_eq!(&serde_json::to_string(&json_text::JsonText::new(text.as_bytes())).unwrap(), &text);
        prop_assert_eq!(json::normalize(doc.unnormalized_text().as_bytes()).unwrap(), text);
        Ok(())
    });
}

#[test]
fn serde_json_private_keys_are_ordinary_members() {
    for text in [
        r#"{"$serde_json::private::Number":"1"}"#,
        r#"{"$serde_json::private::Number":"no number"}"#,
        r#"{"$serde_json::private::Number":{"a":1},"b":2}"#,
        r#"{"a":[{"$serde_json::private::Number":"12"}]}"#,
        r#"{"$serde_json::private::RawValue":"{"}"#,
    ] {
        assert_eq!(TestKey::with(text).text(&Path::ROOT).as_deref(), Some(text));
        let mut key = TestKey::default();
        key.change(&merge_patch(text.as_bytes()).unwrap());
        assert_eq!(key.text(&Path::ROOT).as_deref(), Some(text));
    }
    // The control: serde_json's own value loses the object.
    let value: serde_json::Value = serde_json::from_str(r#"{"$serde_json::private::RawValue":"1"}"#).unwrap();
    assert!(!value.is_object());
}

#[test]
fn invalid_json_is_rejected_with_line_and_column() {
    for (text, line, column) in [
        ("", 1, 1),
        ("  \n ", 2, 2),
        ("{", 1, 2),
        ("{\"a\":1,}", 1, 8),
        ("{\"a\" 1}", 1, 6),
        ("{a:1}", 1, 2),
        ("[1,]", 1, 4),
        ("[1 2]", 1, 4),
        ("[1}", 1, 3),
        ("nul", 1, 1),
        ("truex", 1, 5),
        ("01", 1, 2),
        ("-", 1, 2),
        ("+1", 1, 1),
        ("1.", 1, 3),
        (".5", 1, 1),
        ("1e", 1, 3),
        ("1e+", 1, 4),
        ("1.2.3", 1, 4),
        ("0x10", 1, 2),
        ("NaN", 1, 1),
        ("'a'", 1, 1),
        ("{\"é\":\n \"x\ty\"}", 2, 4),
        ("\"abc", 1, 1),
        ("\"abc\\", 1, 1),
        ("1 2", 1, 3),
        ("{}\n}", 2, 1),
        ("\u{feff}\u{feff}1", 1, 1),
    ] {
        let error = leaves_from_json(text.as_bytes(), &Path::ROOT).unwrap_err();
        let DocumentError::Syntax { line: found_line, column: found_column, .. } = &error else { panic!("{text}: {error}") };
        assert_eq!((*found_line, *found_column), (line, column), "{text}: {error}");
        assert_eq!(merge_patch(text.as_bytes()).unwrap_err(), error);
    }
    for escape in [r#"["\x"]"#, r#"["\ud800"]"#, r#"["\ud800\u0041"]"#, r#"["\u12"]"#, r#"{"\udc00":1}"#] {
        let error = leaves_from_json(escape.as_bytes(), &Path::ROOT).unwrap_err();
        assert!(matches!(error, DocumentError::Syntax { what: "invalid escape in a string", line: 1, .. }), "{escape}: {error}");
    }
    let error = leaves_from_json(b"{\"a\":\"\xff\"}", &Path::ROOT).unwrap_err();
    assert_eq!(error, DocumentError::Syntax { what: "bytes that are not UTF-8", line: 1, column: 7 });
}

#[test]
fn parser_accepts_the_same_inputs_as_serde_json() {
    let accepted = Cell::new(0u32);
    let texts = crate::vclock::testing::mangled(doc().prop_map(|doc| doc.unnormalized_text().into()));
    let tokens = prop::sample::select(vec![
        "{",
        "}",
        "[",
        "]",
        ",",
        ":",
        "\"a\"",
        "1",
        "-",
        ".5",
        "e3",
        "null",
        " ",
        "\"\\u00e9\"",
        "\\",
        "\"",
    ]);
    let random = prop::collection::vec(tokens, 0..8).prop_map(|tokens| tokens.concat().into_bytes());
    check("mangled JSON", 20_000, prop_oneof![texts, random], |text| {
        let ours = leaves_from_json(&text, &Path::ROOT);
        let is_json = str::from_utf8(&text).is_ok_and(|text| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok());
        let has_children = json_text::names_and_values(&text).is_some() || json_text::elements(&text).is_some();
        prop_assert_eq!(has_children, is_json && matches!(text.trim_ascii_start()[0], b'{' | b'['));

        let theirs = Reference::of(&text);
        prop_assert_eq!(ours.is_ok(), theirs.is_ok(), "{:?}: {:?}, {:?}", String::from_utf8_lossy(&text), ours.err(), theirs.err());
        accepted.set(accepted.get() + u32::from(theirs.is_ok()));
        let _ = merge_patch(&text);
        Ok(())
    });
    println!("  {} of them were accepted", accepted.get());
}

/// A document as serde_json reads it, with every string decoded and numbers as text. `IgnoredAny` would accept lone surrogates,
/// and `Value` rounds numbers and misreads its private keys.
struct Reference(Doc);

impl Reference {
    /// Respells the private names, which `RawValue` refuses.
    fn of(text: &[u8]) -> serde_json::Result<Reference> {
        serde_json::from_slice(&Vec::from_iter(text.iter().map(|byte| if *byte == b'$' { b'#' } else { *byte })))
    }
}

impl<'de> serde::Deserialize<'de> for Reference {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Reference, D::Error> {
        let text = <&RawValue>::deserialize(deserializer)?.get();
        let doc = match text.as_bytes()[0] {
            b'{' => serde_json::from_str(text).map(|members: std::collections::BTreeMap<String, Reference>| {
                Doc::Object(members.into_iter().map(|(name, member)| (name, member.0)).collect())
            }),
            b'[' => {
                serde_json::from_str(text).map(|items: Vec<Reference>| Doc::Array(items.into_iter().map(|item| item.0).collect()))
            }
            b'"' => serde_json::from_str(text).map(|string: String| Doc::Scalar(serde_json::Value::from(string).to_string())),
            _ => Ok(Doc::Scalar(text.into())),
        };
        doc.map(Reference).map_err(serde::de::Error::custom)
    }
}

#[test]
fn a_document_over_a_limit_is_refused() {
    let nested = |depth: usize| format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    let arrays = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    for text in [nested(DOCUMENT_DEPTH_MAX), arrays(DOCUMENT_DEPTH_MAX)] {
        assert_eq!(TestKey::with(&text).text(&Path::ROOT), Some(text.clone()));
        let error = leaves_from_json(text.as_bytes(), &Path::parse("x").unwrap()).unwrap_err();
        assert!(matches!(error, DocumentError::TooDeep { line: 1, .. }));
    }
    let is_too_deep = |text: String| matches!(leaves_from_json(text.as_bytes(), &Path::ROOT), Err(DocumentError::TooDeep { .. }));
    assert!(
        is_too_deep(nested(DOCUMENT_DEPTH_MAX + 1))
            && is_too_deep(arrays(DOCUMENT_DEPTH_MAX + 1))
            && is_too_deep("[".repeat(1 << 20))
    );

    let bytes = DOCUMENT_BYTES_MAX + 1;
    assert_eq!(leaves_from_json(&vec![b' '; bytes], &Path::ROOT), Err(DocumentError::TooLarge { bytes }));

    let many = |count: usize| format!("{{{}}}", (0..count).map(|n| format!(r#""{n}":1"#)).collect::<Vec<_>>().join(","));
    assert_eq!(leaves_from_json(many(DOCUMENT_LEAVES_MAX).as_bytes(), &Path::ROOT).unwrap().len(), DOCUMENT_LEAVES_MAX);
    assert_eq!(leaves_from_json(many(DOCUMENT_LEAVES_MAX + 1).as_bytes(), &Path::ROOT), Err(DocumentError::TooManyLeaves));
    assert_eq!(merge_patch(many(DOCUMENT_LEAVES_MAX + 1).as_bytes()), Err(DocumentError::TooManyLeaves));

    let long = format!(r#"{{"{}":1}}"#, "x".repeat(PATH_BYTES_MAX));
    assert!(matches!(leaves_from_json(long.as_bytes(), &Path::ROOT), Err(DocumentError::PathTooLong { .. })));
    let long_above_many = format!(r#"{{"{}":{}}}"#, "x".repeat(PATH_BYTES_MAX - 10), many(10_000));
    assert_eq!(leaves_from_json(long_above_many.as_bytes(), &Path::ROOT), Err(DocumentError::PathsTooLong));
}
