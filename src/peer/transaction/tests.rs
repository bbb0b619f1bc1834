//! Transactions between whole peers. The simulator adds faults, and `sim/src/model` explores the interleavings.

use crate::limits::{TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX};
use crate::message::snapshot::tests::object_snapshot;
use crate::message::{
    Condition, Detail, Expiry, FailureKind, KeyOperation, KeySnapshot, Mutation, Reply, Request, RestoreMode, Restored,
    Transaction, TransactionOutcome, TransactionRequest,
};
use crate::peer::testing::*;

fn cluster(peers: usize) -> TestCluster {
    let mut cluster = TestCluster::new(peers);
    cluster.wait(2_000);
    cluster
}

fn on(key: &str) -> KeyOperation {
    KeyOperation::new(bytes(key))
}

fn write(value: &str) -> Mutation {
    Mutation::Put(Body::Bytes(bytes(value)), Expiry::Never)
}

fn run(cluster: &mut TestCluster, node: usize, operation: KeyOperation) -> TransactionOutcome {
    cluster.transact(node, Transaction::new([operation])).unwrap()
}

fn read(cluster: &mut TestCluster, node: usize, key: &str) -> Option<Value> {
    run(cluster, node, on(key).returning_value()).results.remove(0).previous?.value
}

fn text(value: &str) -> Option<Value> {
    Some(Value::Bytes(bytes(value)))
}

#[test]
fn a_rewritten_value_has_a_new_tag_and_a_higher_token() {
    let cluster = &mut cluster(5);
    let first = run(cluster, 0, on("k").when(Condition::Absent).then(write("a")));
    let swap = on("k").when(Condition::Matches(vec![first.results[0].etag.unwrap()])).then(write("a"));
    let second = run(cluster, 1, swap.clone());
    assert!(second.succeeded() && second.fencing_token > first.fencing_token);
    for node in 0..5 {
        let stale = run(cluster, node, swap.clone());
        assert_eq!((stale.failed_condition, stale.fencing_token, stale.results[0].etag), (Some(0), 0, second.results[0].etag));
    }
    let stats = cluster.peer(cluster.owners("k")[0]).transaction_stats();
    assert_eq!((stats.prepares, stats.batches), (1, 2), "false conditions need no batch");
}

#[test]
fn a_false_condition_or_an_error_undoes_earlier_operations() {
    let cluster = &mut cluster(3);
    let with_second = |second| Transaction::new([on("{t}a").then(write("x")), second]);
    assert!(!cluster.transact(0, with_second(on("{t}b").when(Condition::Present))).unwrap().succeeded());
    assert_eq!(cluster.transact(0, with_second(on("{t}a").then(Mutation::Add(1)))).unwrap_err().kind, FailureKind::BadRequest);
    assert_eq!(read(cluster, 1, "{t}a"), None);
    assert_eq!(cluster.transact(0, with_second(on("{t}a").then(Mutation::Append(bytes("y"))))).unwrap().results[1].number, Some(2));
    assert_eq!(read(cluster, 1, "{t}a"), text("xy"));
}

#[test]
fn results_have_only_the_requested_detail() {
    let cluster = &mut cluster(3);
    let proposer = cluster.owners("k")[0];
    run(cluster, proposer, on("k").then(write("0")));

    for (detail, has_receipt) in [(Detail::Full, true), (Detail::Values, false)] {
        let operation = on("k").when(Condition::Present).then(Mutation::Add(1)).returning_value();
        let outcome =
            cluster.transact(proposer, TransactionRequest::from(Transaction::new([operation])).with_detail(detail)).unwrap();
        let result = &outcome.results[0];
        assert_eq!((result.previous.is_some(), result.receipt.is_some()), (true, has_receipt), "{detail:?}");
        assert_eq!(result.number.is_some(), outcome.succeeded());
    }
    assert_eq!(read(cluster, proposer, "k"), text("2"));
}

#[test]
fn an_expired_value_needs_its_own_delete_unless_the_write_replaces_it() {
    let document = |json| Body::Json(bytes(json));
    for (mutation, deltas) in
        [(Mutation::Put(document(r#"{"b":1}"#), Expiry::Never), 1), (Mutation::Merge(bytes(r#"{"b":1}"#), Expiry::Never), 2)]
    {
        let cluster = &mut cluster(3);
        run(cluster, 0, on("k").then(Mutation::Put(document(r#"{"a":1}"#), Expiry::After(100))));
        cluster.wait(1_000);
        assert!(run(cluster, 0, on("k").when(Condition::Absent).then(mutation)).succeeded());

        for peer in (0..3).map(|node| cluster.peer(node)) {
            let partition = peer.env.cluster.partition_of(b"k");
            assert_eq!(peer.store().register(partition).unsettled().len(), deltas);
            assert_eq!(peer.store().expiring_keys(), 0);
        }
    }
}

#[test]
fn invalid_transactions_are_refused() {
    let cluster = &mut cluster(3);
    let large = "x".repeat(VALUE_BYTES_MAX);
    run(cluster, 0, on("large").then(write(&large)));
    for (operations, kind) in [
        (vec![], FailureKind::BadRequest),
        (vec![on("")], FailureKind::BadRequest),
        (vec![on("a"), on("b")], FailureKind::BadRequest),
        (vec![on("a").then(Mutation::Expire(Expiry::After(u64::MAX)))], FailureKind::BadRequest),
        (vec![on("a"); TRANSACTION_OPERATIONS_MAX + 1], FailureKind::TooLarge),
        (vec![on("a").then(write(&large)); 3], FailureKind::TooLarge),
        (vec![on("large").then(Mutation::Append(bytes("x")))], FailureKind::TooLarge),
        (vec![on("large").returning_value(); 20], FailureKind::TooLarge),
    ] {
        assert_eq!(cluster.transact(1, Transaction::new(operations)).unwrap_err().kind, kind);
    }
}

#[test]
fn deleted_keys_leave_nothing_behind() {
    let cluster = &mut cluster(3);
    for key in (0..20).map(|n| format!("k{n}")) {
        cluster.transact(0, Transaction::new([on(&key).then(write("1")), on(&key).then(Mutation::Add(1))])).unwrap();
        assert!(run(cluster, 1, on(&key).when(Condition::Equals(bytes("2"))).then(Mutation::Delete(String::new()))).succeeded());
    }
    cluster.wait(500);
    for peer in (0..3).map(|node| cluster.peer(node)) {
        assert_eq!((peer.store().keys(), peer.store().contexts(), peer.transaction_stats().unsettled_partitions), (0, 0, 0));
    }
}

#[test]
fn a_chosen_batch_outlives_its_proposer() {
    let cluster = &mut cluster(3);
    let owners = cluster.owners("k");
    cluster.filter = Box::new(|_, message| !message.is_write() && !matches!(message, PeerMessage::Exchange(_)));
    let impatient = Transaction { deadline_ms: 300, ..Transaction::new([on("k").then(Mutation::Add(1))]) };
    assert_eq!(cluster.transact(owners[0], impatient).unwrap_err().kind, FailureKind::Unknown);
    cluster.kill(owners[0]);
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(6_000);
    assert_eq!(cluster.found(owners[1], "k").value, text("1"), "the survivors commit it unprompted");
    cluster.kill(owners[1]);
    let before = cluster.now;
    let refused = cluster.transact(owners[2], Transaction::new([on("k").when(Condition::Absent)])).unwrap_err();
    assert_eq!((refused.kind, cluster.now), (FailureKind::Unavailable, before));
}

#[test]
fn a_replica_that_lost_its_data_votes_only_after_recovery() {
    let cluster = &mut cluster(3);
    let (owners, partition) = (cluster.owners("k"), cluster.peer(0).env.cluster.partition_of(b"k"));
    cluster.kill(owners[2]);
    run(cluster, owners[0], on("k").then(write("v")));
    cluster.kill(owners[0]);
    cluster.peer_mut(owners[1]).drop_partition(partition);
    cluster.start(owners[2]);
    cluster.connect(owners[2]);
    assert_eq!(cluster.transact(owners[2], Transaction::new([on("k")])).unwrap_err().kind, FailureKind::Unavailable);
    cluster.start(owners[0]);
    cluster.connect(owners[0]);
    cluster.wait(5_000);
    cluster.kill(owners[0]);
    assert_eq!(read(cluster, owners[2], "k"), text("v"));
}

#[test]
fn keeping_the_expiry_of_a_document_does_not_shorten_its_life() {
    let cluster = &mut cluster(3);
    cluster.put(0, "k", r#"{"name":"a"}"#, &NONE);
    run(cluster, 0, on("k").then(Mutation::Set("code".into(), bytes("1"), Expiry::After(60_000))));
    run(cluster, 0, on("k").then(Mutation::Put(Body::Json(bytes(r#"{"name":"b"}"#)), Expiry::Keep)));
    assert_eq!(cluster.found(1, "k").expiry_ms, 0);
}

fn read_snapshot(cluster: &mut TestCluster, node: usize, key: &str, bytes_max: u32) -> Option<bytes::Bytes> {
    match cluster.request(node, get_snapshot(key, bytes_max)) {
        Reply::Found(found) => found.value.map(|value| if let Value::Bytes(packed) = value { packed } else { panic!("{value:?}") }),
        other => panic!("{other:?}"),
    }
}

fn restore(key: &str, packed: &bytes::Bytes) -> KeyOperation {
    on(key).then(Mutation::Restore(packed.clone(), RestoreMode::Keep))
}

#[test]
fn any_peer_returns_a_snapshot_that_fits_the_limit() {
    let cluster = &mut cluster(5);
    run(cluster, 0, on("k").then(write("v")));
    // The second pass finds the partition idle, and so uses digest reads.
    for node in (0..5).chain(0..5) {
        let packed = read_snapshot(cluster, node, "k", u32::MAX).unwrap();
        assert_eq!(KeySnapshot::decode(&packed).unwrap().live()[0].value, "v");
        assert_eq!(read_snapshot(cluster, node, "k", packed.len() as u32 - 1), None);
        cluster.wait(20);
    }
}

#[test]
fn keys_of_one_partition_are_restored_together_and_independently() {
    let cluster = &mut cluster(3);
    let partition = |key: &str| cluster.peer(0).env.cluster.partition_of(key.as_bytes());
    let (near, far): (Vec<String>, Vec<String>) =
        (0..2_000).map(|n| format!("k{n}")).partition(|key| partition(key) == partition("k0"));
    run(cluster, 0, on(&near[0]).then(write("backed up")));
    run(cluster, 0, on(&near[1]).then(write("other")));
    let packed = read_snapshot(cluster, 0, &near[0], u32::MAX).unwrap();
    let outcome = cluster.transact(1, Transaction::new(near[..3].iter().map(|key| restore(key, &packed)))).unwrap();
    let results: Vec<_> = outcome.results.iter().filter_map(|result| Restored::from_number(result.number?)).collect();
    assert_eq!(results, [Restored::Unchanged, Restored::Conflict, Restored::Created]);
    assert_eq!([1, 2].map(|index| read(cluster, 2, &near[index])), [text("other"), text("backed up")]);

    let internal =
        KeyOperation::new(&crate::message::INTERNAL_PREFIX[..]).then(Mutation::Restore(packed.clone(), RestoreMode::Keep));
    for operations in [
        vec![restore(&near[0], &packed), restore(&far[0], &packed)],
        vec![restore(&near[0], &packed), on(&near[1])],
        vec![restore("forged", &object_snapshot(b"data").encode())],
        vec![restore("garbage", &bytes("garbage"))],
        vec![internal],
    ] {
        assert_eq!(cluster.transact(1, Transaction::new(operations)).unwrap_err().kind, FailureKind::BadRequest);
    }
}

#[test]
fn a_restore_whose_outcome_is_unknown_can_be_repeated() {
    let cluster = &mut cluster(3);
    cluster.request(0, Request::from(crate::message::Update::increment(bytes("old"), "", 7)));
    let (packed, owners) = (read_snapshot(cluster, 0, "old", u32::MAX).unwrap(), cluster.owners("k"));
    cluster.filter = Box::new(|_, message| !message.is_write() && !matches!(message, PeerMessage::Exchange(_)));
    let impatient = Transaction { deadline_ms: 300, ..Transaction::new([restore("k", &packed)]) };
    assert_eq!(cluster.transact(owners[0], impatient).unwrap_err().kind, FailureKind::Unknown);
    cluster.kill(owners[0]);
    cluster.filter = Box::new(|_, _| true);
    assert_eq!(run(cluster, owners[1], restore("k", &packed)).results[0].number, Some(Restored::Unchanged as i64));
    assert_eq!(read(cluster, owners[2], "k"), Some(Value::Counter(bytes("7"))));
}

#[test]
fn a_transaction_may_search_a_large_array_only_so_often() {
    let cluster = &mut cluster(3);
    let array = format!(r#"["{}"]"#, "x".repeat(VALUE_BYTES_MAX - 100));
    cluster.put(0, "k", &array, &NONE);
    let tests = |count| Transaction::new(vec![on("k").at("0").when(Condition::Present); count]);
    assert!(cluster.transact(0, tests(2)).unwrap().succeeded());
    assert_eq!(cluster.transact(0, tests(TRANSACTION_OPERATIONS_MAX)).unwrap_err().kind, FailureKind::TooLarge);
}
