//! Paths into arrays, across replicas.

use super::*;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::FailureKind;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::Value as Json;

const TAGS: &str = r#"{"tags":["a","b","c"]}"#;

fn with_tags() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", TAGS, &NONE);
    cluster
}

fn read(cluster: &mut TestCluster, path: &str) -> Option<Found> {
    match cluster.request(0, get("k", path)) {
        Reply::Found(found) => Some(found),
        Reply::Missing(_) => None,
        other => panic!("{other:?}"),
    }
}

fn value(cluster: &mut TestCluster, path: &str) -> Option<Value> {
    read(cluster, path).map(|found| found.value.expect("no conflict"))
}

#[track_caller]
fn assert_siblings(cluster: &mut TestCluster, path: &str, expected: [&str; 2]) {
    let values = read(cluster, path).unwrap().conflicts.remove(0).values;
    assert!(values.len() == 2 && expected.iter().all(|text| values.contains(&Value::Json(bytes(text)))), "{values:?}");
}

/// Runs a request whose write does not reach one replica.
fn request_without(cluster: &mut TestCluster, stale: usize, node: usize, request: Request) -> Reply {
    cluster.filter = Box::new(move |to, message| to != stale || !message.is_write());
    let reply = cluster.request(node, request);
    cluster.filter = Box::new(|_, _| true);
    reply
}

/// Starts all requests before any message is delivered, and delivers each round of messages as one batch.
fn write_concurrently<const N: usize>(cluster: &mut TestCluster, requests: [(usize, Request); N]) {
    let ids = requests.map(|(node, request)| {
        cluster.requests += 1;
        cluster.step(node, requested(Origin { client: 1, request: cluster.requests }, request));
        cluster.requests
    });
    while !cluster.network.is_empty() {
        for (to, (from, start), message) in std::mem::take(&mut cluster.network) {
            let Machine { peer, held, .. } = &mut cluster.machines[to];
            peer.as_mut().unwrap().handle_event(
                cluster.now,
                &mut received(from, start, message),
                &mut LookupHints::default(),
                held,
            );
        }
        (0..3).for_each(|node| cluster.step(node, Event::Wake));
    }
    for id in ids {
        written(cluster.replies.remove(&id).expect("a reply"));
    }
}

fn changed(request: Request, change: impl FnOnce(&mut PlainWrite)) -> Request {
    let Request::Write(mut update) = request else { unreachable!() };
    change(&mut update);
    Request::Write(update)
}

#[test]
fn a_refused_write_leaves_the_array_unchanged() {
    let mut cluster = with_tags();
    let mut requests = vec![
        changed(set("k", "tags.0", "1", &NONE), |update| update.expiry = WriteExpiry::After(1_000)),
        set("k", "tags.0", &format!("\"{}\"", "x".repeat(DOCUMENT_BYTES_MAX - 4)), &NONE),
        Request::from(Update::increment(bytes("k"), "tags.0", 1)),
        Request::from(Update::elements(bytes("k"), "tags", vec![bytes("x")], Vec::new())),
    ];
    for index in ["3", "-1", "-", "01", "+1", " 1", "1e0", "x", "\\e", "99999999999999999999999", "3.x"] {
        let path = format!("tags.{index}");
        assert_eq!(value(&mut cluster, &path), None);
        requests.extend([set("k", &path, "1", &NONE), remove("k", &path, &NONE)]);
    }
    for request in requests {
        assert_eq!(failed(cluster.request(1, request)).kind, FailureKind::BadRequest);
        assert_eq!(value(&mut cluster, ""), json(TAGS));
    }
}

#[test]
fn a_set_has_no_positions() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, Request::from(Update::elements(bytes("k"), "s", vec![bytes("x")], Vec::new()))));
    assert_eq!(failed(cluster.request(0, set("k", "s.0", "1", &NONE))).kind, FailureKind::BadRequest);
    assert_eq!(value(&mut cluster, ""), json(r#"{"s":["x"]}"#));
}

#[test]
fn a_coordinator_that_lacks_the_array_or_is_stale_edits_the_current_one() {
    let mut cluster = TestCluster::new(3);
    written(request_without(&mut cluster, 2, 0, put("k", TAGS, &NONE)));
    written(request_without(&mut cluster, 1, 2, set("k", "tags.2", "1", &NONE)));
    written(cluster.request(1, remove("k", "tags.0", &NONE)));
    assert_eq!(value(&mut cluster, "tags"), json(r#"["b",1]"#));
}

#[test]
fn a_member_written_by_a_coordinator_that_lacks_the_array_does_not_destroy_it() {
    let mut cluster = TestCluster::new(3);
    written(request_without(&mut cluster, 2, 0, put("k", TAGS, &NONE)));
    cluster.now.wall_ms += 10;
    // With W = 1 it asks no other owner first.
    written(cluster.request(2, with_w(Quorum::Exactly(1), set("k", "tags.x", "1", &NONE))));
    assert_siblings(&mut cluster, "tags", [r#"["a","b","c"]"#, r#"{"x":1}"#]);
}

#[test]
fn concurrent_edits_at_one_coordinator_all_apply() {
    let mut cluster = with_tags();
    write_concurrently(&mut cluster, ["0", "1", "2"].map(|n| (0, set("k", &format!("tags.{n}"), n, &NONE))));
    assert_eq!(value(&mut cluster, "tags"), json("[0,1,2]"));
}

#[test]
fn concurrent_edits_at_two_coordinators_are_siblings_until_the_array_is_written_whole() {
    let mut cluster = with_tags();
    let edit = |n: usize| {
        let retry = Some(Retry { session: 9, number: n as u64, first: None });
        (n, changed(set("k", &format!("tags.{n}"), "1", &NONE), |update| update.retry = retry))
    };
    for _attempt in 0..2 {
        write_concurrently(&mut cluster, [edit(0), edit(1)]);
        assert_siblings(&mut cluster, "tags", [r#"[1,"b","c"]"#, r#"["a",1,"c"]"#]);
    }
    assert_siblings(&mut cluster, "tags.0", ["1", r#""a""#]);
    assert_eq!(value(&mut cluster, "tags.2"), json(r#""c""#));
    let context = read(&mut cluster, "tags").unwrap().context;
    for request in [set("k", "tags.2", "1", &NONE), remove("k", "tags.2", &context)] {
        assert_eq!(failed(cluster.request(2, request)).kind, FailureKind::TooManySiblings);
    }
    written(cluster.request(2, set("k", "tags", "[1,1]", &context)));
    write_concurrently(&mut cluster, [0, 1].map(|node| (node, set("k", "tags.0", "2", &NONE))));
    written(cluster.request(2, remove("k", "tags.1", &NONE)));
    assert_eq!(value(&mut cluster, "tags"), json("[2]"), "equal siblings are one array");
}

#[test]
fn a_context_selects_the_version_that_is_edited() {
    let mut cluster = TestCluster::new(3);
    let unrelated = written(cluster.request(0, set("k", "n", "0", &NONE))).context;
    written(cluster.request(0, set("k", "tags", "[1,2,3]", &NONE)));
    let context = read(&mut cluster, "").unwrap().context;
    let next = written(cluster.request(1, remove("k", "tags.0", &context))).context;
    assert_eq!(failed(cluster.request(2, remove("k", "tags.0", &context))).kind, FailureKind::TooManySiblings);
    written(cluster.request(2, set("k", "n", "1", &next)));
    assert_eq!(value(&mut cluster, ""), json(r#"{"n":1,"tags":[2,3]}"#));

    let element = read(&mut cluster, "tags.0").unwrap().context;
    written(cluster.request(0, set("k", "tags", "[8,9]", &unrelated)));
    written(cluster.request(0, remove("k", "tags.0", &element)));
    assert_siblings(&mut cluster, "tags", ["[3]", "[8,9]"]);
    for (path, expected) in [("tags.0", json("3")), ("tags.1", None)] {
        let Request::Read(get) = get("k", path) else { unreachable!() };
        let reply = cluster.request(0, Request::Read(PlainRead { last_writer_wins: true, ..get }));
        assert_eq!(if let Reply::Found(found) = reply { found.value } else { None }, expected);
    }
}

#[test]
fn a_retried_delete_removes_one_element() {
    for has_context in [false, true] {
        let mut cluster = with_tags();
        let context = if has_context { cluster.found(0, "k").context } else { NONE };
        let Request::Write(remove) = remove("k", "tags.0", &context) else { unreachable!() };
        let attempt = |first| Request::Write(PlainWrite { retry: Some(Retry { session: 9, number: 1, first }), ..remove.clone() });
        // A duplicate during the first attempt's read, a retry after it, and one after a restart.
        for request in [100, 101] {
            cluster.step(0, requested(Origin { client: 1, request }, attempt(None)));
        }
        cluster.run();
        let first = Some(written(cluster.replies.remove(&100).unwrap()).coordinator);
        written(cluster.request(0, attempt(first)));
        cluster.kill(0);
        cluster.now.wall_ms += 2_000;
        cluster.start(0);
        cluster.connect(0);
        written(cluster.request(1, attempt(first)));
        assert_eq!(value(&mut cluster, "tags"), json(r#"["b","c"]"#));
    }
}

#[test]
fn edits_and_removals_keep_the_expiry() {
    let mut cluster = TestCluster::new(3);
    let document = r#"{"early":{"x":1},"late":{"x":1},"tags":[1,2]}"#;
    written(cluster.request(0, changed(set("k", "", document, &NONE), |update| update.expiry = WriteExpiry::After(500))));
    for request in [set("k", "tags.1", "3", &NONE), remove("k", "tags.0", &NONE), remove("k", "early.x", &NONE)] {
        written(cluster.request(1, request));
    }
    assert_eq!(read(&mut cluster, "tags.0").unwrap().expiry_ms, cluster.now.wall_ms + 500);
    cluster.wait(500);
    for path in ["late.x", "tags.0"] {
        assert_eq!(value(&mut cluster, path), None);
        written(cluster.request(1, remove("k", path, &NONE)));
    }
    assert_eq!(value(&mut cluster, ""), None);
}

#[test]
fn elements_are_read_and_written_with_one_owner_and_fallbacks() {
    let mut cluster = TestCluster::new(5);
    let order = cluster.owners("k");
    cluster.put(order[0], "k", TAGS, &NONE);
    order[1..3].iter().for_each(|node| cluster.kill(*node));
    written(cluster.request(order[3], set("k", "tags.1", "1", &NONE)));
    let Reply::Found(found) = cluster.request(order[0], get("k", "tags.1")) else { panic!("expected a value") };
    assert_eq!(found.value, json("1"));
}

/// Sets or removes a path of a plain JSON tree. `None` for a bad index.
fn edit_model(model: &mut Json, path: &[&str], new: Option<&Json>) -> Option<()> {
    let Some((name, rest)) = path.split_first() else { return new.map(|new| *model = new.clone()) };
    let removes = rest.is_empty() && new.is_none();
    match model {
        Json::Array(items) => {
            let index = (0..items.len()).find(|index| index.to_string() == *name)?;
            if removes { drop(items.remove(index)) } else { edit_model(&mut items[index], rest, new)? }
        }
        Json::Object(members) if removes => drop(members.remove(*name)),
        _ if new.is_none() && model.get(name).is_none() => {}
        _ => {
            if !model.is_object() {
                *model = Json::Null;
            }
            edit_model(&mut model[name], rest, new)?;
        }
    }
    Some(())
}

#[test]
fn paths_behave_as_in_a_plain_json_tree() {
    let name = || prop::sample::select(vec!["0", "0", "0", "1", "1", "2", "a", "01"]);
    let tree = || {
        any::<u8>().prop_map(Json::from).prop_recursive(3, 40, 3, move |inner| {
            let object = prop::collection::btree_map(name(), inner.clone(), 0..4).prop_map(Json::from_iter);
            prop_oneof![prop::collection::vec(inner, 0..4).prop_map(Json::from), object]
        })
    };
    let step = (0..3usize, prop::collection::vec(name(), 1..4), prop::option::weighted(0.7, tree()));
    let config = Config { cases: 60, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&(tree(), prop::collection::vec(step, 25)), |(mut model, steps)| {
        let mut cluster = TestCluster::new(3);
        cluster.put(0, "k", &model.to_string(), &NONE);
        for (node, names, new) in steps {
            let path = names.join(".");
            let expected = model.pointer(&format!("/{}", names.join("/"))).and_then(|part| json(&part.to_string()));
            prop_assert_eq!(value(&mut cluster, &path), expected);
            let request = new.as_ref().map_or_else(|| remove("k", &path, &NONE), |new| set("k", &path, &new.to_string(), &NONE));
            let is_written = matches!(cluster.request(node, request), Reply::Written(_));
            prop_assert_eq!(is_written, edit_model(&mut model, &names, new.as_ref()).is_some());
            prop_assert_eq!(value(&mut cluster, ""), json(&model.to_string()));
        }
        Ok(())
    });
    result.unwrap();
}
