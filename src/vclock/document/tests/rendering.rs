//! Tests the rendering of siblings, expiry, counters and sets.

use super::*;
use crate::vclock::ExpiresAt;
use crate::vclock::version::Life;

#[test]
fn siblings_show_at_their_path_and_nowhere_else() {
    let mut key = TestKey::with(r#"{"a":{"x":1,"y":2},"b":3}"#);
    key.sibling("a.x", "10");
    key.sibling("a.x", "1");
    let conflict = ("a.x".to_owned(), vec!["1".to_owned(), "10".to_owned()]);
    assert_eq!(key.value_and_conflicts(""), (Some(r#"{"a":{"y":2},"b":3}"#.into()), vec![conflict.clone()]));
    assert_eq!(key.value_and_conflicts("a"), (Some(r#"{"y":2}"#.into()), vec![conflict.clone()]));
    assert_eq!(key.value_and_conflicts("a.x"), (None, vec![conflict]));
    assert_eq!(key.value_and_conflicts("b"), (Some("3".into()), vec![]));
    assert_eq!(key.read("", false).unwrap().dots.len(), 5);

    let newest = key.read("", true).unwrap();
    assert_eq!(
        (newest.value.map(text_of), newest.conflicts, newest.hidden),
        (Some(r#"{"a":{"x":1,"y":2},"b":3}"#.into()), vec![], 1)
    );
    assert_eq!(newest.dots.len(), 5);

    // One write that has seen them resolves them.
    key.change(&set(Path::parse("a.x").unwrap(), b"11").unwrap());
    assert_eq!(key.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"x":11,"y":2},"b":3}"#));
}

#[test]
fn a_scalar_over_an_object_is_a_conflict_if_concurrent_and_replaces_it_if_not() {
    let mut key = TestKey::with(r#"{"a":{"x":1,"y":2},"b":3}"#);
    key.change(&set(Path::parse("a").unwrap(), b"[5]").unwrap());
    assert_eq!(key.text(&Path::ROOT).as_deref(), Some(r#"{"a":[5],"b":3}"#));
    assert_eq!(key.read("a.x", false), None, "an array has no named members");
    key.change(&set(Path::parse("a.x").unwrap(), b"1").unwrap());
    assert_eq!(key.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"x":1},"b":3}"#));

    key.sibling("a", "7");
    key.sibling("a.x", "2");
    let (value, conflicts) = key.value_and_conflicts("");
    let outer = ("a".into(), vec!["{}".into(), "7".into()]);
    let inside = ("a.x".into(), vec!["1".into(), "2".into()]);
    assert_eq!((value.as_deref(), conflicts), (Some(r#"{"b":3}"#), vec![outer, inside]));
    assert_eq!(key.read("", false).unwrap().hidden, 0, "no version in the context is hidden");
    let newest = key.read("", true).unwrap();
    assert_eq!((newest.value.map(text_of), newest.hidden), (Some(r#"{"a":{"x":2},"b":3}"#.into()), 2), "the newest leaf decides");
    assert_eq!(key.value_and_conflicts("a.x").1, vec![("a.x".into(), vec!["1".into(), "2".into()])]);

    // An empty map does not conflict with concurrent members.
    let mut key = TestKey::with(r#"{"a":{}}"#);
    key.sibling("a.x", "1");
    key.sibling("", "{}");
    assert_eq!(key.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"x":1}}"#));
}

#[test]
fn root_conflict_renders_no_value() {
    let mut key = TestKey::default();
    key.write(vec![Leaf::bytes(Bytes::from_static(b"\xff\x00"))]);
    assert_eq!(key.value_and_conflicts("").0.as_deref(), Some(r#"bytes b"\xff\0""#));
    key.sibling("", r#"{"a":1}"#);
    let rendered = key.read("", false).unwrap();
    assert_eq!(rendered.value, None);
    let values = vec![Value::Bytes(Bytes::from_static(b"\xff\x00")), Value::Json(Bytes::from_static(br#"{"a":1}"#))];
    assert_eq!(rendered.conflicts, [Conflict { path: String::new(), values }]);
}

#[test]
fn content_type_round_trips_and_distinguishes_siblings() {
    let leaf = |path: &str, value: &[u8]| Leaf {
        path: Path::parse(path).unwrap(),
        kind: Kind::Typed,
        value: Bytes::copy_from_slice(value),
    };
    let typed = |content_type: &str| crate::vclock::Typed::new(content_type, b"<p>").unwrap();
    let typed_leaf = |content_type: &str| leaf("", typed(content_type).as_packed());
    let mut key = TestKey::default();
    key.write(vec![typed_leaf("text/html")]);
    assert_eq!(key.read("", false).unwrap().value, Some(Value::Typed(typed("text/html"))));
    // Equal siblings collapse; a different or missing content type makes a distinct value.
    key.write(vec![typed_leaf("text/html")]);
    assert_eq!(key.value_and_conflicts("").1, []);
    key.write(vec![typed_leaf("text/plain"), Leaf::bytes(Bytes::from_static(b"<p>"))]);
    let values =
        vec![Value::Typed(typed("text/html")), Value::Typed(typed("text/plain")), Value::Bytes(Bytes::from_static(b"<p>"))];
    assert_eq!(key.read("", false).unwrap().conflicts, [Conflict { path: String::new(), values }]);
    // States that no client can write: a malformed content type, and typed bytes inside a document.
    let mut malformed = TestKey::default();
    malformed.write(vec![leaf("", b"\xffx")]);
    assert_eq!(malformed.read("", false).unwrap().value, Some(Value::Bytes(Bytes::from_static(b"\xffx"))));
    let mut inside = TestKey::default();
    inside.write(vec![leaf("a", typed("text/html").as_packed()), leaf("b", b"\xff")]);
    assert_eq!(inside.text(&Path::ROOT).as_deref(), Some(r#"{"a":"<p>","b":"ff"}"#));
    assert_eq!(inside.text(&Path::parse("a").unwrap()).as_deref(), Some("\"<p>\""));
}

#[test]
fn increments_render_as_counters_and_elements_as_sets() {
    let leaf =
        |path: &str, kind, value: &[u8]| Leaf { path: Path::parse(path).unwrap(), kind, value: Bytes::copy_from_slice(value) };
    let mut key = TestKey::with(r#"{"z":0}"#);
    key.write(vec![leaf("n", Kind::Amount, &i64::MAX.to_le_bytes()), leaf("n", Kind::Amount, &5i64.to_le_bytes())]);
    key.write(vec![leaf("n", Kind::Amount, b"broken"), leaf("s.b", Kind::Element, b""), leaf("s.b", Kind::Element, b"")]);
    key.write(vec![leaf("s.a", Kind::Element, b""), leaf("t", Kind::Bytes, b"text"), leaf("u", Kind::Bytes, b"\xff\x01")]);
    let expected = r#"{"n":9223372036854775812,"s":["a","b"],"t":"text","u":"ff01","z":0}"#;
    assert_eq!(key.text(&Path::ROOT).as_deref(), Some(expected));
    assert_eq!(key.text(&Path::parse("s.a").unwrap()).as_deref(), Some("\"a\""));
    assert_eq!(key.text(&Path::parse("n").unwrap()).as_deref(), Some("9223372036854775812"));
    // A concurrent scalar is a sibling of the counter, and a concurrent object a sibling of the set.
    key.sibling("n", "1");
    key.sibling("s.x", "1");
    let conflicts = vec![
        ("n".to_owned(), vec!["9223372036854775812".to_owned(), "1".to_owned()]),
        ("s".to_owned(), vec![r#"set [b"a", b"b"]"#.to_owned(), r#"{"x":1}"#.to_owned()]),
    ];
    assert_eq!(key.value_and_conflicts("").1, conflicts);
    key.write(vec![leaf("", Kind::Element, b"")]);
    assert!(key.read("", true).is_some() && key.read("", false).is_some());
}

#[test]
fn expired_versions_are_hidden_by_the_readers_clock() {
    let version = |path: &str, n, expiry_ms| Version {
        dot: Dot { actor: Actor(1), counter: n },
        path: Path::parse(path).unwrap(),
        kind: Kind::Scalar,
        value: Bytes::from(n.to_string()),
        time: Timestamp(n),
        expires_at: ExpiresAt::from_stored(expiry_ms),
        life: Life::OWN,
        whole: Default::default(),
    };
    let entry = Entry::new(vec![version("a", 1, 1_000), version("a", 2, 0), version("b.c", 3, 500)], DotSet::new());
    let at = |now_ms| render(&entry, &Path::ROOT, now_ms, false).unwrap();
    assert_eq!((at(499).conflicts.len(), at(499).dots.len(), at(499).value.map(text_of)), (1, 3, Some(r#"{"b":{"c":3}}"#.into())));
    assert_eq!((at(500).conflicts.len(), at(500).dots.len(), at(500).value.map(text_of)), (1, 2, Some("{}".into())));
    assert_eq!((at(1_000).conflicts.len(), at(1_000).dots.len(), at(1_000).value.map(text_of)), (0, 1, Some(r#"{"a":2}"#.into())));
    assert_eq!(render(&entry, &Path::parse("b").unwrap(), 500, false), None);
}

#[test]
fn render_accounts_for_every_live_version() {
    let conflicts = Cell::new(0);
    check("rendered entries", 4_000, (crate::vclock::testing::entry(), path()), |(entry, at)| {
        // Whole values have their own laws.
        let (versions, context) = entry.split();
        let entry = Entry::new(Vec::from_iter(versions.into_iter().map(|v| Version { whole: Default::default(), ..v })), context);
        let live = |v: &&Version| at.contains(&v.path) && !entry.expiries().has_expired(v, 50);
        let dots: Vec<Dot> = entry.live().iter().filter(live).map(|v| v.dot).collect();
        for last_writer_wins in [false, true] {
            let Some(rendered) = render(&entry, &at, 50, last_writer_wins) else {
                // A counter TTL alone is not a value.
                prop_assert!(entry.live().iter().filter(live).all(|v| v.kind == Kind::Term));
                continue;
            };
            prop_assert_eq!(&rendered.dots[..], &dots[..]);
            prop_assert!((rendered.hidden as usize) < dots.len());
            prop_assert!(rendered.conflicts.iter().all(|conflict| conflict.values.len() > 1));
            let has_conflict_at_path = rendered.conflicts.iter().any(|conflict| conflict.path == at.to_text());
            prop_assert_eq!(rendered.value.is_none(), has_conflict_at_path);
            if last_writer_wins {
                prop_assert!(rendered.conflicts.is_empty());
            }
            conflicts.set(conflicts.get() + rendered.conflicts.len());
        }
        Ok(())
    });
    println!("  {} conflicts", conflicts.get());
}

/// Applies concurrent updates to two replicas and merges them, checking that the order does not matter.
fn merge_concurrent(text: &str, a: &[DocumentEdit], b: &[DocumentEdit]) -> TestKey {
    let base = TestKey::with(text);
    let (mut ours, mut theirs) = (TestKey { actor: 1, ..base.clone() }, TestKey { actor: 2, ..base });
    ours.change(a);
    theirs.change(b);
    let mut reversed = theirs.entry.clone();
    reversed.merge(ours.entry.clone());
    ours.entry.merge(theirs.entry);
    assert_eq!(ours.entry, reversed);
    ours
}

#[test]
fn concurrent_updates_conflict_only_on_overlapping_paths() {
    let document = r#"{"a":{"x":1,"y":2},"b":3}"#;
    let path = |text: &str| Path::parse(text).unwrap();
    let put = |at: &str, json: &str| set(path(at), json.as_bytes()).unwrap();

    let both = merge_concurrent(document, &put("a.x", "10"), &put("a.z", "30"));
    assert_eq!(both.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"x":10,"y":2,"z":30},"b":3}"#));

    let siblings = merge_concurrent(document, &put("a.x", "10"), &put("a.x", "11"));
    let conflict = ("a.x".to_owned(), vec!["10".to_owned(), "11".to_owned()]);
    assert_eq!(siblings.value_and_conflicts(""), (Some(r#"{"a":{"y":2},"b":3}"#.into()), vec![conflict]));

    let same = merge_concurrent(document, &put("a.x", "10"), &put("a.x", "10"));
    assert_eq!(same.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"x":10,"y":2},"b":3}"#));

    // A write inside an object survives a concurrent delete or emptying of that object.
    let kept = merge_concurrent(document, &remove(path("a")), &put("a.x", "10"));
    assert_eq!(kept.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"x":10},"b":3}"#));
    let emptied = merge_concurrent(document, &merge_patch(br#"{"a":{"x":null,"y":null}}"#).unwrap(), &put("a.z", "30"));
    assert_eq!(emptied.text(&Path::ROOT).as_deref(), Some(r#"{"a":{"z":30},"b":3}"#));

    let overlapping = merge_concurrent(document, &put("a", "7"), &put("a.x", "10"));
    let conflict = ("a".to_owned(), vec!["7".to_owned(), r#"{"x":10}"#.to_owned()]);
    assert_eq!(overlapping.value_and_conflicts(""), (Some(r#"{"b":3}"#.into()), vec![conflict]));
}
