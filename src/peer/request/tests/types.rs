//! Additions to a value of another type.

use super::*;
use crate::limits::COLLECTION_BYTES_MIN;
use crate::message::{FailureKind, PatchBody};

fn increment(path: &str) -> Request {
    Request::from(Update::increment(bytes("k"), path, 1))
}

fn add_member(path: &str) -> Request {
    Request::from(Update::elements(bytes("k"), path, vec![bytes("m")], Vec::new()))
}

fn merge(json: &str) -> Request {
    Request::from(Update::of(bytes("k"), PatchBody::Merge { json: bytes(json) }))
}

#[test]
fn an_addition_to_another_type_is_refused_also_in_a_large_document() {
    for padding in [0, COLLECTION_BYTES_MIN] {
        let mut cluster = TestCluster::new(3);
        let others = String::from_iter((0..padding / 8).map(|number| format!(r#""f{number}":"........","#)));
        cluster.put(0, "k", &format!(r#"{{{others}"text":"a","map":{{"a":1}},"empty":{{}},"list":["a"]}}"#), &NONE);
        written(cluster.request(0, increment("counter")));
        written(cluster.request(0, add_member("set")));
        let before = cluster.found(0, "k").dots;

        let mut requests = vec![increment("set"), add_member("counter"), merge(r#"{"set":{"a":1}}"#), merge(r#"{"set":{"a":{}}}"#)];
        for path in ["", "text", "text.a", "map", "empty", "list", "list.0", "list.1", "counter.a", "set.a", "set.m", "set.a.b"] {
            requests.extend([increment(path), add_member(path)]);
        }
        for request in requests {
            assert_eq!(failed(cluster.request(1, request.clone())).kind, FailureKind::BadRequest, "{request:?}");
            assert_eq!(cluster.found(2, "k").dots, before, "{request:?}");
        }

        for request in [increment("map.b"), add_member("empty.a"), add_member("set"), merge(r#"{"set":{"m":null}}"#)] {
            written(cluster.request(1, request));
        }
        assert_eq!(cluster.found(2, "k").conflicts, []);
    }
}

#[test]
fn a_patch_that_replaces_every_member_may_begin_an_object() {
    for (patch, result) in [
        (r#"{"set":{"a":1,"m":null}}"#, r#"{"set":{"a":1}}"#),
        (r#"{"set":{"m":1}}"#, r#"{"set":{"m":1}}"#),
        (r#"{"set":{"m":{"x":1}}}"#, r#"{"set":{"m":{"x":1}}}"#),
    ] {
        let mut cluster = TestCluster::new(3);
        written(cluster.request(0, add_member("set")));
        written(cluster.request(1, merge(patch)));
        let found = cluster.found(2, "k");
        assert_eq!((found.value, found.conflicts), (Some(Value::Json(bytes(result))), Vec::new()));
    }
}

#[test]
fn an_expired_value_is_not_in_the_way() {
    for request in [increment(""), add_member("a")] {
        let mut cluster = TestCluster::new(3);
        written(cluster.request(0, put_with_ttl("k", "\"text\"", 100)));
        cluster.wait(200);
        written(cluster.request(1, request));
        assert_eq!(cluster.found(2, "k").conflicts, []);
    }
}

#[test]
fn a_counter_or_set_with_a_concurrent_sibling_stays_available() {
    for request in [increment(""), add_member("")] {
        let mut cluster = TestCluster::new(3);
        let other = cluster.put(0, "k", "1", &NONE).context;
        written(cluster.request(0, remove("k", "", &NONE)));
        written(cluster.request(0, request.clone()));
        cluster.put(0, "k", "2", &other);

        written(cluster.request(1, request));
        assert_eq!(cluster.found(2, "k").conflicts[0].values.len(), 2);
    }
}
