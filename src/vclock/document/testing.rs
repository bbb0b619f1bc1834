//! A reference model of documents as plain trees, with generators and a single-key store.

use super::*;
use crate::vclock::testing::name;
use crate::vclock::{Actor, DotSet, Entry, ExpiresAt, pack, unpack};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The model of a JSON value. Scalars are kept as text.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Doc {
    Scalar(String),
    Array(Vec<Doc>),
    Object(BTreeMap<String, Doc>),
}
use Doc::{Array, Object, Scalar};

impl Doc {
    /// The normalized text expected in responses.
    pub(super) fn text(&self) -> String {
        let joined = |parts: Vec<String>| parts.join(",");
        match self {
            Scalar(text) => text.clone(),
            Array(items) => format!("[{}]", joined(items.iter().map(Doc::text).collect())),
            Object(members) => {
                format!("{{{}}}", joined(members.iter().map(|(name, doc)| format!("{}:{}", quoted(name), doc.text())).collect()))
            }
        }
    }

    /// An equivalent unnormalized text: reversed and duplicate members, whitespace and redundant escapes.
    pub(super) fn unnormalized_text(&self) -> String {
        match self {
            Scalar(text) => format!(" {}\t", text.replace('a', "\\u0061").replace("f\\u0061lse", "false")),
            Array(items) => format!("[\n{} ]", items.iter().map(Doc::unnormalized_text).collect::<Vec<_>>().join(" ,")),
            Object(members) => {
                let mut parts: Vec<String> = members
                    .iter()
                    .rev()
                    .map(|(name, doc)| format!("{} : {}", quoted(name).replace('a', "\\u0061"), doc.unnormalized_text()))
                    .collect();
                parts.extend(members.first_key_value().map(|(name, doc)| format!("{}:{}", quoted(name), doc.unnormalized_text())));
                parts.splice(0..0, members.first_key_value().map(|(name, _)| format!("{}:[{{\"lost\":0}}]", quoted(name))));
                format!("{{ {}\r\n}}", parts.join(",\n"))
            }
        }
    }

    pub(super) fn leaf_count(&self) -> usize {
        match self {
            Object(members) if !members.is_empty() => members.values().map(Doc::leaf_count).sum(),
            _ => 1,
        }
    }

    /// A direct transcription of RFC 7396, section 2.
    pub(super) fn merge_patch(target: Option<Doc>, patch: &Doc) -> Doc {
        let Object(patch) = patch else { return patch.clone() };
        let mut members = if let Some(Object(members)) = target { members } else { BTreeMap::new() };
        for (name, value) in patch {
            if *value == Scalar("null".into()) {
                members.remove(name);
            } else {
                let member = members.get(name).cloned();
                members.insert(name.clone(), Doc::merge_patch(member, value));
            }
        }
        Object(members)
    }

    /// Sets a path, creating intermediate objects.
    pub(super) fn set(target: Option<Doc>, path: &[String], value: Doc) -> Doc {
        let Some((name, rest)) = path.split_first() else { return value };
        let mut members = if let Some(Object(members)) = target { members } else { BTreeMap::new() };
        let member = members.remove(name);
        members.insert(name.clone(), Doc::set(member, rest, value));
        Object(members)
    }

    /// Deletes a non-root path.
    pub(super) fn remove(&mut self, path: &[String]) {
        let Object(members) = self else { return };
        match path {
            [name] => drop(members.remove(name)),
            [name, rest @ ..] => members.get_mut(name).into_iter().for_each(|member| member.remove(rest)),
            [] => {}
        }
    }
}

fn quoted(text: &str) -> String {
    serde_json::to_string(text).unwrap()
}

pub(super) fn scalar() -> impl Strategy<Value = Doc> {
    let fixed = [
        "null",
        "true",
        "false",
        "0",
        "-0",
        "1.0",
        "1e400",
        "1E+2",
        "-12.50e-7",
        "9007199254740993",
        "123456789012345678901234567890",
        "0.1000000000000000055511151231257827",
        "\"\"",
        "\"null\"",
        r#""\u0000\"\\""#,
        "\"größe 名前 \u{1F5FF}\"",
    ];
    prop_oneof![
        3 => prop::sample::select(fixed.to_vec()).prop_map(|text| Scalar(text.to_owned())),
        1 => name().prop_map(|text| Scalar(quoted(&text))),
        1 => any::<i64>().prop_map(|number| Scalar(number.to_string())),
    ]
}

pub(super) fn doc() -> impl Strategy<Value = Doc> {
    scalar().prop_recursive(4, 40, 6, |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..4).prop_map(Array),
            4 => prop::collection::btree_map(name(), inner, 0..6).prop_map(Object),
        ]
    })
}

/// Patches that often touch existing members.
pub(super) fn patch() -> impl Strategy<Value = Doc> {
    let leaf = prop_oneof![2 => Just(Scalar("null".into())), 1 => scalar()];
    leaf.prop_recursive(4, 30, 6, |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..3).prop_map(Array),
            6 => prop::collection::btree_map(name(), inner, 0..6).prop_map(Object),
        ]
    })
}

/// A single-key store whose one writer has seen every version.
#[derive(Clone, Default)]
pub(super) struct TestKey {
    pub(super) entry: Entry,
    pub(super) actor: u64,
    pub(super) counter: u64,
}

impl TestKey {
    pub(super) fn change(&mut self, changes: &[DocumentEdit]) -> PreparedEdit {
        let prepared = prepare_edit(&self.entry, changes);
        let superseded: DotSet = prepared.covers.iter().copied().collect();
        self.entry.supersede(&superseded);
        self.write(prepared.leaves.clone());
        prepared
    }

    /// Adds leaves without superseding anything.
    pub(super) fn write(&mut self, leaves: Vec<Leaf>) {
        let (mut versions, context) = std::mem::take(&mut self.entry).split();
        for leaf in leaves {
            self.counter += 1;
            versions.push(leaf.stamp(
                Dot { actor: Actor(self.actor), counter: self.counter },
                Timestamp(self.counter << 16),
                ExpiresAt::NEVER,
            ));
        }
        // Round-trip through the packed encoding on every write.
        self.entry = unpack(&pack(&Entry::new(versions, context))).unwrap();
    }

    pub(super) fn with(text: &str) -> TestKey {
        let mut key = TestKey::default();
        key.change(&set(Path::ROOT, text.as_bytes()).unwrap());
        key
    }

    pub(super) fn sibling(&mut self, at: &str, text: &str) {
        self.write(leaves_from_json(text.as_bytes(), &Path::parse(at).unwrap()).unwrap());
    }

    pub(super) fn read(&self, at: &str, last_writer_wins: bool) -> Option<Rendered> {
        render(&self.entry, &Path::parse(at).unwrap(), 0, last_writer_wins)
    }

    /// The value at a path as text. Asserts that there are no conflicts.
    pub(super) fn text(&self, at: &Path) -> Option<String> {
        let rendered = render(&self.entry, at, 0, false)?;
        assert_eq!((rendered.conflicts.as_slice(), rendered.hidden), (&[][..], 0));
        rendered.value.map(text_of)
    }

    /// The value, and the conflicts as (path, values).
    pub(super) fn value_and_conflicts(&self, at: &str) -> (Option<String>, Vec<(String, Vec<String>)>) {
        let rendered = self.read(at, false).unwrap();
        let conflicts = rendered.conflicts.into_iter().map(|it| (it.path, it.values.into_iter().map(text_of).collect()));
        (rendered.value.map(text_of), conflicts.collect())
    }
}

pub(super) fn text_of(value: Value) -> String {
    match value {
        Value::Json(text) => String::from_utf8(text.to_vec()).unwrap(),
        Value::Bytes(bytes) => format!("bytes {bytes:?}"),
        Value::Typed(typed) => format!("{} {:?}", typed.content_type(), typed.bytes()),
        Value::Counter(text) => String::from_utf8(text.to_vec()).unwrap(),
        Value::Set(members) => format!("set {:?}", members.iter().collect::<Vec<_>>()),
    }
}
