//! Retries of the native protocol: a coordinator tells them from first attempts and from other writes.

use crate::harness::{Cluster, read, value};
use henge::client::Options;
use henge::message::{Attempt, FailureKind, PatchBody, Retry, Update};
use henge::unstable::client::Connection;
use henge::unstable::limits::DEDUP_SESSION_ENTRIES_MAX;
use henge::unstable::message::{Reply, Request};
use serde_json::json;

async fn open(cluster: &Cluster) -> Connection {
    Connection::open(&cluster.peers[0].address, &Options::default()).await.expect("the peer accepts connections")
}

async fn send(connection: &mut Connection, patch: PatchBody, number: u64, first: Option<Attempt>) -> Result<(), FailureKind> {
    let update = Update { patch, retry: Some(Retry { session: 9, number, first }), ..Update::increment("k".into(), "", 0) };
    match connection.request(&Request::from(update)).await.expect("a response") {
        Reply::Written(_) => Ok(()),
        Reply::Failed(failure) => Err(failure.kind),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_retry_counts_once_after_a_late_write_has_evicted_its_first_attempt() {
    let cluster = Cluster::new("retry-evicted", 1).flags(&["--sync", "never"]).form().await;
    let mut connection = open(&cluster).await;
    let increment = || PatchBody::Increment { path: "n".to_string(), amount: 1 };
    for number in (100..100 + DEDUP_SESSION_ENTRIES_MAX as u64).chain([99]) {
        assert_eq!(send(&mut connection, increment(), number, None).await, Ok(()));
    }

    let first = Some(connection.attempt());
    assert_eq!(send(&mut connection, increment(), 100, first).await, Err(FailureKind::Unknown));
    assert_eq!(value(&read(&cluster.client().await, "k").await), json!({ "n": DEDUP_SESSION_ENTRIES_MAX + 1 }));
}

#[tokio::test]
async fn a_write_whose_path_ends_elsewhere_is_no_retry() {
    let mut cluster = Cluster::formed("retry-digest", 1).await;
    let mut connection = open(&cluster).await;
    let set = |path: &str, json: &'static str| PatchBody::Set { path: path.to_string(), json: json.into() };
    assert_eq!(send(&mut connection, set("a1", "2"), 1, None).await, Ok(()));

    let first = Some(connection.attempt());
    assert_eq!(send(&mut connection, set("a", "12"), 1, first).await, Err(FailureKind::BadRequest));
    assert_eq!(send(&mut connection, set("a1", "2"), 1, first).await, Ok(()));

    // The log has the digest that all releases share.
    cluster.peers[0].kill().await;
    cluster.peers[0].start().await;
    assert_eq!(send(&mut open(&cluster).await, set("a1", "2"), 1, first).await, Ok(()));
    assert_eq!(value(&read(&cluster.client().await, "k").await), json!({ "a1": 2 }));
}
