//! Tests that objects which were put concurrently stay apart.

use super::*;
use crate::vclock::{pack, unpack};
use std::collections::BTreeSet;

/// An entry in which each of these objects has been put at `at`, and none has seen another. Later ones have later timestamps.
fn put_concurrently(objects: &[Doc], at: &Path) -> TestKey {
    let mut versions = Vec::new();
    for (writer, object) in (1..).zip(objects) {
        let dot = |counter| Dot { actor: Actor(writer), counter };
        let time = Timestamp(writer << 16);
        let whole = Whole::new(at, dot(1), time);

        let leaves = leaves_from_json(object.text().as_bytes(), at).unwrap();
        versions.extend((1..).zip(leaves).map(|(n, leaf)| Version { whole, ..leaf.stamp(dot(n), time, ExpiresAt::NEVER) }));
    }
    TestKey { entry: unpack(&pack(&Entry::new(versions, DotSet::new()))).unwrap(), actor: 9, counter: 9 }
}

/// The complete documents that a client gets from a read of the key.
fn siblings(key: &TestKey) -> BTreeSet<String> {
    let rendered = key.read("", false).unwrap();
    copies::complete(rendered.value.as_ref(), &rendered.conflicts, 0).unwrap().into_iter().map(text_of).collect()
}

#[test]
fn a_read_gives_each_object_as_it_was_put_and_then_patched() {
    let objects = prop::collection::vec(prop::collection::btree_map(name(), doc(), 0..4).prop_map(Object), 1..4);
    check("whole values", 1_000, (objects, prop::collection::vec(name(), 0..3), scalar()), |(objects, mut names, added)| {
        let mut key = put_concurrently(&objects, &Path::from_segments(&names).unwrap());
        let mut documents = Vec::from_iter(objects.into_iter().map(|object| Doc::set(None, &names, object)));
        prop_assert_eq!(siblings(&key), documents.iter().map(Doc::text).collect::<BTreeSet<_>>());
        prop_assert_eq!(key.read("", true).unwrap().value.map(text_of), documents.last().map(Doc::text));

        names.push("a new field".into());
        key.write(leaves_from_json(added.text().as_bytes(), &Path::from_segments(&names).unwrap()).unwrap());
        documents = documents.into_iter().map(|document| Doc::set(Some(document), &names, added.clone())).collect();
        prop_assert_eq!(siblings(&key), documents.iter().map(Doc::text).collect::<BTreeSet<_>>());
        prop_assert_eq!(key.read("", true).unwrap().value.map(text_of), documents.last().map(Doc::text));
        Ok(())
    });
}

#[test]
fn last_writer_wins_hides_the_fields_of_an_object_that_has_lost() {
    let object = |name: &str| Object([(name.to_string(), Scalar("true".into()))].into());
    let key = put_concurrently(&[object("admin"), object("seen")], &Path::ROOT);
    assert_eq!(key.read("admin", true), None);
    assert_eq!(key.read("seen", true).unwrap().value.map(text_of).as_deref(), Some("true"));
}
