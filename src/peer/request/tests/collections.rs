//! One member of a collection costs one member, and means what it would in a small value.

use super::*;
use crate::limits::{COLLECTION_REHASH_MS, DOCUMENT_BYTES_MAX};
use crate::message::operation::{self, JsonWrite, Outcome};
use crate::message::{Condition, Expiry, FailureKind, KeyOperation, Mutation, Transaction, TransactionRequest};
use crate::vclock::{Path, Selection};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// Three peers for which every entry of several versions is a collection from `bytes_min`.
fn cluster(bytes_min: usize) -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.options.cache_bytes = 64 << 20;
    for node in 0..3 {
        cluster.kill(node);
        cluster.start(node);
        cluster.peer_mut(node).replica.store_mut().set_collection_bytes_min(bytes_min);
        cluster.connect(node);
    }
    cluster.wait(2_000);
    cluster
}

pub(super) fn add(members: impl IntoIterator<Item = u64>) -> Request {
    Request::from(Update::elements(bytes("set"), "", members.into_iter().map(|n| format!("m{n}").into()).collect(), Vec::new()))
}

fn merge(json: String) -> Request {
    Request::from(Update::of(bytes("doc"), PatchBody::Merge { json: json.into() }))
}

fn sample(key: &str, member: &str) -> Request {
    get(key, &Selection::sample_path([&Path::parse(member).unwrap()]))
}

fn swap(path: &str, mutation: Mutation) -> Transaction {
    Transaction::new([KeyOperation::new("doc").at(path).returning_value().then(mutation)])
}

/// A set and a document of this many members.
pub(super) fn filled(members: u64) -> TestCluster {
    let mut cluster = cluster(0);
    written(cluster.request(0, add(0..members)));
    written(cluster.request(0, merge(format!("{{{}}}", Vec::from_iter((0..members).map(|n| format!("\"{n}\":{n}"))).join(",")))));
    cluster.sent_bytes = Some(0);
    cluster
}

/// Log bytes, network bytes and decoded versions of all peers so far.
pub(super) fn cost(cluster: &TestCluster) -> [u64; 3] {
    let work = || (0..3).map(|node| cluster.peer(node).store().work());
    [work().map(|work| work.log_bytes).sum(), cluster.sent_bytes.unwrap(), work().map(|work| work.decoded_versions).sum()]
}

type Workload = fn(&mut TestCluster, usize, u64);

#[test]
fn the_cost_of_one_member_does_not_depend_on_the_size_of_its_collection() {
    let operations: [(&str, Workload); 10] = [
        ("add", |cluster, node, n| drop(written(cluster.request(node, add([1_000_000 + n]))))),
        ("sample", |cluster, node, n| drop(found(cluster.request(node, sample("set", &format!("m{n}")))))),
        ("read", |cluster, node, n| drop(found(cluster.request(node, get("doc", &n.to_string()))))),
        ("set", |cluster, node, n| drop(written(cluster.request(node, set("doc", &n.to_string(), "1", &NONE))))),
        ("merge", |cluster, node, n| drop(written(cluster.request(node, merge(format!("{{\"{n}\":2}}")))))),
        ("increment", |cluster, node, _| {
            drop(written(cluster.request(node, Request::from(Update::increment(bytes("doc"), "n", 1)))))
        }),
        ("transact", |cluster, _, n| {
            let transaction = swap(&n.to_string(), Mutation::Set(n.to_string(), bytes("3"), Expiry::Keep));
            assert_eq!(cluster.transact(0, transaction).unwrap().results[0].previous.as_ref().unwrap().value, json("2"));
        }),
        ("transact on a sample", |cluster, _, n| {
            let read = KeyOperation::new("set").at(Selection::sample_path([&Path::parse(&format!("m{n}")).unwrap()]));
            let tag = cluster.transact(0, Transaction::new([read.clone()])).unwrap().results[0].previous_etag.unwrap();
            let add = Mutation::Elements(String::new(), vec![format!("m{n}").into()], Vec::new(), Expiry::Keep);
            assert!(
                cluster.transact(0, Transaction::new([read.when(Condition::Matches(vec![tag])).then(add)])).unwrap().succeeded()
            );
        }),
        ("read and set", |cluster, node, n| {
            let context = found(cluster.request(node, get("doc", &n.to_string()))).context;
            written(cluster.request(node, set("doc", &n.to_string(), "4", &context)));
        }),
        ("remove", |cluster, node, n| drop(written(cluster.request(node, remove("doc", &n.to_string(), &NONE))))),
    ];
    let [small, large] = [200, 20_000].map(|members| {
        let mut cluster = filled(members);
        operations.map(|(_, operation)| {
            // The first use indexes the collection at each peer.
            (0..3).for_each(|node| operation(&mut cluster, node, 100 + node as u64));
            let before = cost(&cluster);
            (0..60).for_each(|n| operation(&mut cluster, n as usize % 3, n));
            let after = cost(&cluster);
            [0, 1, 2].map(|at| (after[at] - before[at]) / 60)
        })
    });
    for ((name, _), (small, large)) in operations.iter().zip(small.iter().zip(&large)) {
        println!("{name}: {small:?} with 200 members, {large:?} with 20,000");
        // A transaction also logs its batch and its receipt at each owner.
        let log_bytes_max = if name.starts_with("transact") || *name == "remove" { 2_500 } else { 1_500 };
        assert!(
            small.iter().zip(large).all(|(small, large)| *large <= 2 * small)
                && large.iter().zip([log_bytes_max, 12_000, 600]).all(|(cost, max)| *cost < max),
            "{name}"
        );
    }
}

#[test]
fn writing_back_at_most_triples_the_log_bytes_of_deltas() {
    let mut cluster = filled(2_000);
    let mut log_bytes = |count: u64| {
        let before = cost(&cluster)[0];
        (0..count).for_each(|n| drop(written(cluster.request(0, add([n])))));
        (cost(&cluster)[0] - before) / count
    };
    let (delta, amortized) = (log_bytes(10), log_bytes(600));
    assert!(delta < amortized && amortized <= 3 * delta, "{delta} {amortized}");
}

pub(super) fn found(reply: Reply) -> Found {
    if let Reply::Found(found) = reply { found } else { panic!("{reply:?}") }
}

/// The parts of a reply that do not depend on dots.
fn meaning(reply: Reply) -> String {
    match reply {
        Reply::Found(found) => format!("{:?} {:?} {}", found.value, found.conflicts, found.expiry_ms),
        Reply::Written(receipt) => format!("{} {}", receipt.dots.len(), receipt.covered.len()),
        Reply::Missing(_) => "missing".into(),
        other => format!("{other:?}"),
    }
}

#[test]
fn requests_on_a_collection_mean_what_they_mean_on_a_small_value() {
    let mut clusters = [cluster(usize::MAX), cluster(0)];
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    for step in 0..700 {
        let mut pick = |options: &[&'static str]| options[rng.random_range(0..options.len())];
        let path = pick(&["a", "b", "c", "0", "a.x", "a.y", "a.0", "a.0.x", "b.x", "b.x.y", "b.1", "c.x"]);
        let value = pick(&["1", "\"two\"", "[1,{\"x\":2}]", "{}", "{\"x\":1,\"y\":null}", "{\"x\":{\"y\":[3]}}"]);
        let (member, ttl_ms) = (bytes(pick(&["x", "y", "0"])), if rng.random_bool(0.1) { 1 << 30 } else { 0 });
        let update = |patch| Ok(Request::from(Update { ttl_ms, ..Update::of(bytes("doc"), patch) }));
        let call = match rng.random_range(0..12) {
            0..3 => update(PatchBody::Set { path: path.into(), json: bytes(value) }),
            3 => update(PatchBody::Merge { json: format!("{{\"{}\":{value},\"z\":{step}}}", &path[..1]).into() }),
            4 => update(PatchBody::Elements { path: path.into(), add: vec![member], remove: vec![bytes("x")] }),
            5 => update(PatchBody::Increment { path: path.into(), amount: 1 }),
            6..8 => Ok(remove("doc", path, &NONE)),
            8 => Err(swap(path, Mutation::Set(path.into(), bytes(value), Expiry::Keep))),
            9 => Err(swap("a", Mutation::Delete(path.into()))),
            _ => Ok(get("doc", path)),
        };
        let results = clusters.each_mut().map(|cluster| {
            // Timestamps and expiry times must not depend on how long earlier steps took.
            cluster.now.wall_ms += 1;
            let reply = match call.clone() {
                Ok(request) => meaning(cluster.request(0, request)),
                Err(transaction) => match cluster.transact(0, transaction) {
                    Ok(mut outcome) => format!("{:?}", outcome.results.remove(0).previous.map(Reply::Found).map(meaning)),
                    Err(failure) => failure.message,
                },
            };
            (reply, meaning(cluster.get(1, "doc")))
        });
        assert!(results.iter().all(|result| *result == results[0]), "step {step}: {call:?}\n{results:#?}");
    }
    assert!(clusters[1].peer(0).store().work().deltas > 200);
}

#[test]
fn the_tag_of_a_sample_covers_only_its_members_however_much_is_read() {
    let mut cluster = filled(100);
    let sampled = KeyOperation::new("set").at(Selection::sample_path([&Path::parse("m7").unwrap()])).returning_value();
    let tag = |cluster: &mut TestCluster| {
        let part = cluster.transact(0, Transaction::new([sampled.clone()])).unwrap().results.remove(0);
        let whole = cluster.transact(0, Transaction::new([sampled.clone(), KeyOperation::new("set")])).unwrap().results.remove(0);
        let tag = part.previous_etag;
        assert_eq!(tag, whole.previous_etag);
        let [part, whole] = [part.previous.unwrap(), whole.previous.unwrap()];
        assert!(part.dots.len() == 2 && whole.dots.len() >= 100 && part.context.is_empty() && whole.context.is_empty());
        tag
    };
    let before = tag(&mut cluster);
    written(cluster.request(1, add([0, 8, 500])));
    assert_eq!(tag(&mut cluster), before);
    written(cluster.request(1, add([7])));
    assert_ne!(tag(&mut cluster), before);
    let Some(Value::Json(json)) = cluster.found(0, "doc").value else { panic!("expected a document") };
    let compare = KeyOperation::new("doc").at(Selection::sample_path([])).when(Condition::Equals(json));
    assert!(cluster.transact(0, Transaction::new([compare])).unwrap().succeeded(), "a comparison sees the whole value");
}

#[test]
fn a_patch_is_limited_by_the_size_of_the_whole_document() {
    let mut cluster = filled(10);
    let half = format!("\"{}\"", "x".repeat(DOCUMENT_BYTES_MAX / 2));
    written(cluster.request(0, set("doc", "first", &half, &NONE)));
    assert_eq!(failed(cluster.request(0, set("doc", "second", &half, &NONE))).kind, FailureKind::TooLarge);
    let transaction = swap("second", Mutation::Set("second".into(), bytes(&half), Expiry::Never));
    assert_eq!(cluster.transact(0, transaction).unwrap_err().kind, FailureKind::TooLarge);
    written(cluster.request(0, set("doc", "first", &half, &NONE)));
}

#[test]
fn a_sample_has_the_expiry_of_the_whole_set_and_no_context() {
    let mut cluster = filled(100);
    let uniform = found(cluster.request(0, sample("set", "m50")));
    assert!(matches!(&uniform.value, Some(Value::Set(members)) if members.iter().eq(["m0", "m50"])), "{uniform:?}");
    assert_eq!((uniform.expiry_ms, uniform.context), (0, NONE));
    let Request::Write(update) = add([77]) else { unreachable!() };
    written(cluster.request(0, Request::Write(PlainWrite { expiry: WriteExpiry::decode(9_000), ..update })));
    assert_eq!(found(cluster.request(0, sample("set", "m50"))).expiry_ms, 0, "the other members never expire");
    let end_ms = cluster.now.wall_ms + 5_000;
    written(cluster.request(0, Request::from(crate::message::Expire::of(bytes("set"), end_ms))));
    assert_eq!(found(cluster.request(0, sample("set", "m50"))).expiry_ms, end_ms);
    let Request::Write(update) = add([77]) else { unreachable!() };
    written(cluster.request(0, Request::Write(PlainWrite { expiry: WriteExpiry::decode(9_000), ..update })));
    assert_eq!(found(cluster.request(0, sample("set", "m50"))).expiry_ms, cluster.now.wall_ms + 9_000);
}

#[test]
fn a_partial_read_repairs_the_whole_key_and_equal_replicas_end_with_equal_hashes() {
    let mut cluster = filled(100);
    cluster.filter = Box::new(|to, message| to != 2 || !message.is_write());
    written(cluster.request(0, merge(r#"{"7":null,"8":"new","9":"new"}"#.into())));
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    assert_eq!(found(cluster.request(2, get("doc", "8"))).value, json("\"new\""));
    let partition = cluster.peer(0).env.cluster.partition_of(b"doc");
    let mut versions = |node| cluster.peer_mut(node).replica.store_mut().read(partition, b"doc").unwrap().0.split().0;
    assert_eq!(versions(2), versions(0));
    let roots = |cluster: &TestCluster| [0, 2].map(|node| cluster.peer(node).store().summary(partition));
    assert_ne!(roots(&cluster)[0], roots(&cluster)[1], "only one of them has logged a delta");
    cluster.wait(COLLECTION_REHASH_MS + 100);
    assert_eq!(roots(&cluster)[0], roots(&cluster)[1]);
}

#[test]
fn a_collection_survives_lost_messages_and_crashes_and_its_replicas_converge() {
    let (mut cluster, rng) = (filled(40), &mut ChaCha8Rng::seed_from_u64(2));
    let mut model: BTreeMap<u64, u64> = (0..40).map(|n| (n, n)).collect();
    for round in 0..24 {
        let deaf = rng.random_range(0..3);
        cluster.filter = Box::new(move |to, message| to != deaf || !message.is_write());
        for value in 12 * round..12 * (round + 1) {
            cluster.wait(50);
            let (node, field) = ((deaf + rng.random_range(1..3)) % 3, rng.random_range(1..50));
            if rng.random_bool(0.7) {
                written(cluster.request(node, set("doc", &field.to_string(), &value.to_string(), &NONE)));
                model.insert(field, value);
            } else if model.remove(&field).is_some() {
                written(cluster.request(node, remove("doc", &field.to_string(), &NONE)));
            }
            let (node, field) = (rng.random_range(0..3), rng.random_range(1..50));
            let shown =
                if let Reply::Found(found) = cluster.request(node, get("doc", &field.to_string())) { found.value } else { None };
            assert_eq!(shown, model.get(&field).and_then(|value| json(&value.to_string())), "round {round}, field {field}");
        }
        let crashed = rng.random_range(0..3);
        cluster.kill(crashed);
        cluster.start(crashed);
        cluster.peer_mut(crashed).replica.store_mut().set_collection_bytes_min(0);
        cluster.connect(crashed);
        cluster.wait(500);
    }
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(60_000);
    let partition = cluster.peer(0).env.cluster.partition_of(b"doc");
    assert!((1..3).all(|node| cluster.peer(node).store().summary(partition) == cluster.peer(0).store().summary(partition)));
    let Some(Value::Json(document)) = cluster.found(0, "doc").value else { panic!("not a document") };
    assert_eq!(serde_json::from_slice::<BTreeMap<u64, u64>>(&document).unwrap(), model);
}

fn outcome_of(cluster: &mut TestCluster, node: usize, operation: operation::Operation) -> Outcome {
    let mut results = cluster.transact(node, TransactionRequest::of_operation(bytes("doc"), operation)).unwrap().results;
    results.remove(0).outcome.unwrap().unwrap()
}

#[test]
fn a_replica_that_misses_an_increment_of_a_field_counts_none_twice() {
    let mut cluster = filled(50);
    let owners = cluster.owners("doc");
    let lagging = *owners[1..].iter().max().unwrap();
    written(cluster.request(owners[0], Request::from(Update::increment(bytes("doc"), "n", 1))));

    for (amount, sum) in [(10, 11), (100, 111), (1_000, 1_111)] {
        cluster.filter = Box::new(move |to, message| amount != 100 || to != lagging || !message.is_write());
        let outcome = outcome_of(&mut cluster, owners[0], operation::Operation::AddToField(bytes("n"), amount));
        assert_eq!(outcome, Outcome::Number(sum));
    }

    let Request::Read(mut read) = get("doc", "n") else { unreachable!() };
    read.r = Quorum::Exactly(1);
    let Reply::Found(found) = cluster.request(lagging, Request::Read(read)) else { panic!("the field is missing") };
    assert_eq!(found.value, Some(Value::Counter(bytes("1111"))));
}

#[test]
fn a_member_is_added_to_an_object_that_has_won_against_a_scalar() {
    let mut cluster = filled(50);
    let context = cluster.found(0, "doc").context;
    for (path, json) in [("a.x", "1"), ("a", "2"), ("a.y", "3")] {
        let update = Update::of(bytes("doc"), PatchBody::Set { path: path.into(), json: json.into() });
        written(cluster.request(0, Request::from(Update { context: context.clone(), ..update })));
    }

    let write =
        JsonWrite { path: Path::parse("a.z").unwrap(), is_element: false, json: bytes("4"), may_create: true, may_replace: true };
    assert_eq!(outcome_of(&mut cluster, 0, operation::Operation::SetJson(Box::new(write))), Outcome::Stored);
}
