use super::*;
use crate::message::FailureKind;

#[test]
fn read_repairs_stale_replicas() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let stale = owners[2];
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    cluster.put(owners[0], "k", r#"{"a":1}"#, &NONE);
    cluster.filter = Box::new(|_, _| true);
    let Request::Read(all) = get("k", "") else { unreachable!() };
    let Reply::Found(found) = cluster.request(owners[0], Request::Read(PlainRead { r: Quorum::All, ..all })) else {
        panic!("expected a value")
    };
    assert_eq!((found.answered, found.agreed), (3, 2));
    let partition = cluster.peer(stale).env.cluster.partition_of(b"k");
    let hashes: Vec<_> = (0..3).map(|node| cluster.peer(node).store().summary(partition)).collect();
    assert!(hashes[0].0 == 1 && hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

#[test]
fn a_value_that_only_the_other_replica_holds_is_fetched() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let stale = owners[0];
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    cluster.put(owners[1], "k", r#"{"a":1,"b":"two"}"#, &NONE);
    cluster.filter = Box::new(|_, _| true);
    assert_eq!(cluster.found(stale, "k").value, json(r#"{"a":1,"b":"two"}"#));
}

#[test]
fn omitting_the_context_leaves_the_rest_of_the_response_unchanged() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    // Through an owner, and through a peer that forwards.
    for node in [owners[0], owners[4]] {
        let (Request::Write(base), Request::Read(all)) = (put("k", "1", &NONE), get("k", "")) else { unreachable!() };
        let Reply::Missing(missing) =
            cluster.request(node, Request::Read(PlainRead { key: bytes("other"), wants_context: false, ..all.clone() }))
        else {
            panic!("expected a miss")
        };
        let receipt = written(cluster.request(node, Request::Write(PlainWrite { wants_context: false, ..base })));
        let Reply::Found(found) = cluster.request(node, Request::Read(PlainRead { wants_context: false, ..all })) else {
            panic!("expected a value")
        };
        assert_eq!((&missing.context, &receipt.context, &found.context), (&NONE, &NONE, &NONE));
        let with_context = cluster.found(node, "k");
        assert!(!with_context.context.is_empty() && with_context.dots == receipt.dots);
        assert_eq!(Found { context: NONE, ..with_context }, found);
    }
}

#[test]
fn session_reads_its_own_writes() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let stale = owners[0];
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    let receipt = cluster.put(owners[1], "k", "1", &NONE);
    let session = |context: &Bytes| {
        let Request::Read(base) = get("k", "") else { unreachable!() };
        Request::Read(PlainRead { r: Quorum::Exactly(1), session: context.clone(), ..base })
    };
    assert!(matches!(cluster.request(stale, session(&NONE)), Reply::Missing(_)), "R=1 without a session may be stale");
    let Reply::Found(found) = cluster.request(stale, session(&receipt.context)) else { panic!("expected a value") };
    assert_eq!(found.value, json("1"));
    cluster.kill(owners[1]);
    cluster.kill(owners[2]);
    let partition = cluster.peer(stale).env.cluster.partition_of(b"k");
    if cluster.peer(stale).store().summary(partition).0 == 0 {
        assert_eq!(failed(cluster.request(stale, session(&receipt.context))).kind, FailureKind::Unavailable);
    }
}

#[test]
fn context_of_a_path_read_supersedes_only_that_path() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", r#"{"a":{"x":1,"y":2},"b":3}"#, &NONE);
    let Reply::Found(found) = cluster.request(1, get("k", "a")) else { panic!("expected a value") };
    assert_eq!(found.value, json(r#"{"x":1,"y":2}"#));
    cluster.put(2, "k", "5", &found.context);
    let whole = cluster.found(0, "k");
    assert_eq!(whole.conflicts.len(), 1, "versions that the client did not read survive");
}

#[test]
fn a_scan_lists_live_keys_in_order_and_resumes() {
    let mut cluster = TestCluster::new(5);
    for n in 0..40 {
        cluster.put(n % 5, &format!("user:{n:03}"), "1", &NONE);
    }
    cluster.put(0, "other", "1", &NONE);
    written(cluster.request(3, remove("user:005", "", &NONE)));
    let expected: Vec<Bytes> = (0..40).filter(|n| *n != 5).map(|n| bytes(&format!("user:{n:03}"))).collect();
    let mut after = NONE;
    let mut seen = Vec::new();
    loop {
        let list = List { prefix: bytes("user:"), after, limit: 7, r: Quorum::Default, deadline_ms: 0 };
        let Reply::Listed(page) = cluster.request(2, Request::from(list)) else { panic!("expected a page") };
        assert!(page.keys.len() <= 7);
        seen.extend(page.keys);
        after = page.resume_after;
        if !page.more {
            break;
        }
    }
    assert_eq!(seen, expected);
}

#[test]
fn scan_finds_keys_missing_from_one_replica() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let stale = owners[0];
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    cluster.put(owners[1], "k", "1", &NONE);
    cluster.filter = Box::new(|_, _| true);
    let list = List { prefix: NONE, after: NONE, limit: 10, r: Quorum::Default, deadline_ms: 0 };
    let Reply::Listed(page) = cluster.request(stale, Request::from(list)) else { panic!("expected a page") };
    assert_eq!(page.keys, [bytes("k")]);
}

#[test]
fn last_writer_wins_affects_only_the_response() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let context = cluster.found(0, "k").context;
    cluster.put(0, "k", "2", &context);
    cluster.now.wall_ms += 10;
    cluster.put(1, "k", "3", &context);
    let Request::Read(lww) = get("k", "") else { unreachable!() };
    let Reply::Found(found) = cluster.request(2, Request::Read(PlainRead { last_writer_wins: true, ..lww })) else {
        panic!("expected a value")
    };
    assert_eq!((found.value, found.hidden, found.conflicts.len()), (json("3"), 1, 0));
    assert_eq!(cluster.found(2, "k").conflicts.len(), 1, "nothing was dropped");
}
