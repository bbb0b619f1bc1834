//! Large objects through the Rust client and the command line. The cases of a test share one cluster.

use crate::harness::process::{CommandOutput, PROGRAM, command, run};
use crate::harness::{Cluster, assert_contains, get, put, until};
use henge::message::{Body, FailureKind, KeyOperation, Mutation, ObjectId, Typed};
use henge::unstable::limits::{OBJECT_BYTES_MAX, VALUE_BYTES_MAX};
use henge::{Db, Error, Uploaded, ValueReader};
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;

type TestResult = Result<(), Box<dyn std::error::Error>>;

/// Several chunks and a partial one.
const LARGE: usize = (2 << 20) + 17;
/// The largest ordinary video. Its type and the length of that count towards the limit.
const TYPED_BYTES_MAX: usize = VALUE_BYTES_MAX - 1 - "video/mp4".len();

async fn start(name: &str, arguments: &[&str]) -> (Cluster, Db) {
    let cluster = Cluster::new(name, 3).flags(arguments).form().await;
    // Without hedging, a stream always goes to the first live owner.
    let db = henge::connect(cluster.addresses().join(",")).hedging(false).await.unwrap();
    (cluster, db)
}

/// Random bytes, which differ for each length.
fn data(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::rngs::ChaCha8Rng::seed_from_u64(length as u64).fill(&mut bytes[..]);
    bytes
}

async fn open(db: &Db, key: &str) -> ValueReader {
    db.get_stream(key).await.unwrap().expect("the key exists")
}

async fn assert_yields(mut reader: ValueReader, expected: &[u8]) {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).await.unwrap();
    assert!(bytes == expected, "{} bytes differ from the {} expected", bytes.len(), expected.len());
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl Into<Error>>, kind: FailureKind, text: &str) {
    let error = result.err().map(Into::into);
    assert!(matches!(&error, Some(Error::Request(failure)) if failure.kind == kind && failure.message.contains(text)), "{error:?}");
}

/// An upload that a peer has accepted, and that lasts until the pipe is dropped.
async fn begin_upload(db: &Db, key: &str, first: &[u8]) -> (DuplexStream, JoinHandle<Result<Uploaded, Error>>) {
    let (mut pipe, source) = tokio::io::duplex(64 << 10);
    let upload = tokio::spawn(db.put_stream(key, source).into_future());
    pipe.write_all(first).await.unwrap();
    (pipe, upload)
}

/// Runs a script in the cluster's directory and checks its exit code.
async fn sh(cluster: &Cluster, script: &str, code: i32) -> CommandOutput {
    let mut shell = command("bash");
    shell.args(["-eo", "pipefail", "-c", &format!("henge() {{ \"$0\" \"$@\"; }}; {script}"), PROGRAM]);
    let output = run(shell.env("HENGE_PEER", cluster.addresses().join(",")).current_dir(cluster.folder.path())).await;
    assert_eq!(output.code, Some(code), "{script}: {output:?}");
    output
}

async fn sh_json(cluster: &Cluster, script: &str) -> Vec<Value> {
    sh(cluster, script, 0).await.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
async fn values_of_any_size_are_streamed() -> TestResult {
    let (mut cluster, db) = start("objects", &[]).await;
    for length in [0, 100, TYPED_BYTES_MAX, TYPED_BYTES_MAX + 1, VALUE_BYTES_MAX, VALUE_BYTES_MAX + 1, LARGE] {
        round_trip(&db, &data(length)).await?;
    }
    no_call_returns_a_manifest(&db).await?;
    siblings_can_be_read_and_resolved(&cluster, &db).await?;
    invalid_uploads_write_nothing(&db).await?;
    the_command_line_moves_files(&cluster, &db).await?;
    the_command_line_reports_errors(&cluster).await;
    streams_survive_the_death_of_one_peer(&mut cluster, &db).await?;
    cluster.check_events();
    Ok(())
}

async fn round_trip(db: &Db, value: &[u8]) -> TestResult {
    let uploaded = db.put_stream("trip", value).content_type("video/mp4").await?;
    let (reader, length) = (open(db, "trip").await, value.len() as u64);
    assert_eq!((uploaded.length, uploaded.checksum), (length, twox_hash::XxHash3_64::oneshot(value)));
    assert_eq!((reader.length(), reader.content_type(), Some(reader.etag())), (length, Some("video/mp4"), uploaded.etag));
    assert_yields(reader, value).await;
    assert_yields(db.get_stream("trip").range(length / 5..length / 2).await?.unwrap(), &value[value.len() / 5..value.len() / 2])
        .await;
    assert_yields(db.get_stream("trip").range(length + 1..).linearizable().await?.unwrap(), &[]).await;
    assert_eq!(db.get("trip").await.is_ok(), value.len() <= TYPED_BYTES_MAX);

    assert!(db.put_stream("trip", value).if_absent().await.unwrap_err().is_condition_failed());
    let replace = || db.put_stream("trip", value).length(length).if_match(uploaded.etag.unwrap());
    assert!(replace().await?.fencing_token > 0);
    assert!(replace().await.unwrap_err().is_condition_failed());
    Ok(())
}

async fn no_call_returns_a_manifest(db: &Db) -> TestResult {
    db.put_stream("whole", &data(LARGE)[..]).await?;
    let read = KeyOperation::new("whole").returning_value();
    for result in [
        db.client().get(get("whole")).await.map(drop).map_err(Error::from),
        db.get("whole").await.map(drop),
        db.get("whole").linearizable().with_etag().await.map(drop),
        db.update("whole", |_| "lost").await.map(drop),
        db.compare_and_swap("whole", |_| Some("lost")).await.map(drop),
        db.transact([read.clone()]).await.map(drop),
        db.transact([read.then(Mutation::Delete(String::new()))]).await.map(drop),
    ] {
        assert_fails(result, FailureKind::TooLarge, "get_stream");
    }
    assert_fails(db.put("whole", data(LARGE)).await, FailureKind::TooLarge, "put_stream");
    assert_yields(open(db, "whole").await, &data(LARGE)).await;
    Ok(())
}

async fn siblings_can_be_read_and_resolved(cluster: &Cluster, db: &Db) -> TestResult {
    let context = db.put("both", "base").returning_context().await?;
    db.put_stream("both", &data(LARGE)[..]).context(&context).await?;
    db.put_stream("both", &data(5)[..]).context(&context).await?;
    assert!(matches!(db.get_stream("both").await, Err(Error::Conflict { .. })));
    assert_fails(db.get("both").siblings().await, FailureKind::TooLarge, "siblings()");
    assert_contains(&sh(cluster, "henge get both", 5).await.stdout, &["sibling 2 of 2", &format!("large object: {LARGE} bytes")]);

    let siblings = db.get_stream("both").siblings().await?;
    assert_eq!(siblings.values.len(), 2);
    db.put_stream("both", siblings.values.into_iter().max_by_key(ValueReader::length).unwrap()).context(&siblings.context).await?;
    assert_yields(open(db, "both").await, &data(LARGE)).await;
    Ok(())
}

async fn invalid_uploads_write_nothing(db: &Db) -> TestResult {
    const MANIFEST_TYPE: &str = "application/vnd.henge.object-9c41e70bd258a613f48e";
    let internal = ObjectId::new(b"none", 0).record_key();
    for value in [data(9), data(LARGE)] {
        let upload = || db.put_stream("none", &value[..]);
        for length in [value.len() - 1, value.len() + 1] {
            assert!(matches!(upload().length(length as u64).await, Err(Error::Source(_))));
        }
        assert_fails(upload().length(OBJECT_BYTES_MAX + 1).await, FailureKind::TooLarge, "at most");
        assert_fails(upload().content_type(MANIFEST_TYPE).await, FailureKind::BadRequest, "reserved");
        assert_fails(upload().content_type(MANIFEST_TYPE).if_absent().await, FailureKind::BadRequest, "reserved");
        assert_fails(db.put_stream(&internal, &value[..]).await, FailureKind::BadRequest, "reserved");
    }
    assert_fails(
        db.client().put(put("none", Body::Typed(Typed::new(MANIFEST_TYPE, b"")?))).await,
        FailureKind::BadRequest,
        "reserved",
    );
    assert_fails(db.get_stream(&internal).await, FailureKind::BadRequest, "reserved");
    assert_fails(db.delete(&internal).await, FailureKind::BadRequest, "reserved");
    assert!(db.get_stream("none").await?.is_none());
    Ok(())
}

async fn the_command_line_moves_files(cluster: &Cluster, db: &Db) -> TestResult {
    std::fs::write(cluster.folder.path().join("film.mp4"), data(LARGE))?;
    let receipt = &sh_json(cluster, "henge put -f ./film.mp4 --ttl 1h --if-absent --json").await[0];
    let found = &sh_json(cluster, "henge get film.mp4 --json -o copy; cmp copy film.mp4").await[0];
    assert!(receipt["length"] == LARGE && receipt["etag"] == found["etag"], "{receipt}");
    assert!(found["kind"] == "object" && found["expiry_ms"] != 0, "{found}");
    assert_eq!(open(db, "film.mp4").await.content_type(), Some("video/mp4"));
    for script in [
        "cat film.mp4 | henge put piped -; henge get piped | cmp - film.mp4",
        "henge put piped - --if-match $(henge get piped --etag) < film.mp4; henge query piped -o - | cmp - film.mp4",
        "mkfifo fifo; henge get piped -o fifo & cmp fifo film.mp4; wait $!; test -p fifo",
        "henge get piped | head -c 1",
        "head -c 1048576 film.mp4 > edge.mp4; henge put -f edge.mp4; henge get edge.mp4 | cmp - edge.mp4",
        "henge put typed -f edge.mp4 --type video/mp4; henge get typed | cmp - edge.mp4",
        ": > empty; henge put -f empty; henge get empty -o copy; cmp copy empty",
        "echo '{ \"a\": 1 }' > a.json; henge put -f a.json; henge get a.json | cmp - a.json",
    ] {
        assert_eq!(sh(cluster, script, 0).await.stderr, "", "{script}");
    }
    assert_eq!(open(db, "edge.mp4").await.content_type(), None);
    for script in ["henge scan piped --values", "henge scan piped --values --json", "henge get piped --json", "henge why piped"] {
        let described = sh(cluster, script, 0).await.stdout;
        assert!(described.contains(&LARGE.to_string()) && !described.contains("vnd.henge"), "{script}: {described}");
    }
    Ok(())
}

async fn the_command_line_reports_errors(cluster: &Cluster) {
    for (script, code, message) in [
        ("henge put -f film.mp4 --if-absent", 7, "already exists"),
        ("henge put -f film.mp4 -w all", 2, "majority"),
        ("henge put piped -f .", 2, "cannot read"),
        ("henge get piped -o .", 4, "cannot write"),
        ("henge update piped -- cat", 4, "large object"),
        ("henge patch piped.a 1", 4, "holds a large object"),
        ("echo old > kept; trap '' XFSZ; ulimit -f 100; henge get piped -o kept", 4, "cannot write"),
    ] {
        assert_contains(&sh(cluster, script, code).await.stderr, &[message]);
    }
    assert_eq!(sh(cluster, "cat kept; find . -maxdepth 1 -name '*.part'", 0).await.stdout, "old\n");
}

async fn streams_survive_the_death_of_one_peer(cluster: &mut Cluster, db: &Db) -> TestResult {
    let ring = db.client().ring_table().await?;
    let coordinator = |key: &str| {
        let partition = henge::unstable::ring::partition_of(key.as_bytes(), ring.owners.len() as u16);
        &ring.members[usize::from(ring.owners[usize::from(partition.0)][0])].address
    };
    let elsewhere = (0..1_000).map(|number| format!("key-{number}")).find(|key| coordinator(key) != coordinator("old")).unwrap();
    // More than the socket buffers hold, so that the downloads are cut short.
    let (old, new) = (data(12 << 20), data(2 * LARGE));
    db.put_stream("old", &old[..]).await?;
    let (resumed, mut stranded) = (open(db, "old").await, open(db, "old").await);
    let (_unfinished, doomed) = begin_upload(db, "old", &new[..LARGE]).await;
    let (mut pipe, surviving) = begin_upload(db, &elsewhere, &new[..LARGE]).await;

    cluster.peers.iter_mut().find(|peer| peer.address == *coordinator("old")).unwrap().kill().await;
    assert_fails(doomed.await?, FailureKind::Unavailable, "unchanged");
    assert_yields(resumed, &old).await;
    assert_eq!(open(db, "old").await.etag(), stranded.etag());
    pipe.write_all(&new[LARGE..]).await?;
    drop(pipe);
    surviving.await??;
    assert_yields(open(db, &elsewhere).await, &new).await;

    for peer in cluster.peers.iter_mut().filter(|peer| peer.address != *coordinator("old")) {
        peer.kill().await;
    }
    assert!(stranded.read_to_end(&mut Vec::new()).await.is_err());
    assert!(stranded.read(&mut [0]).await.is_err(), "an error must not turn into an end of file");
    Ok(())
}

/// Waits until the sum of a field of `henge status --json` over all peers is in a range.
async fn until_usage(cluster: &Cluster, field: &str, range: impl std::ops::RangeBounds<u64>) {
    until(field, async || {
        let peers = sh_json(cluster, "henge status --json").await;
        range.contains(&peers.iter().map(|peer| peer["objects"][field].as_u64()).sum::<Option<u64>>()?).then_some(())
    })
    .await;
}

#[tokio::test]
async fn chunks_are_invisible_and_their_space_is_reclaimed() -> TestResult {
    let (cluster, db) = start("objects-space", &["--object-lease", "2s"]).await;
    let value = data(LARGE);
    for key in ["deleted", "kept", "replaced"] {
        db.put_stream(key, &value[..]).await?;
    }
    assert_eq!(sh(&cluster, "henge scan", 0).await.stdout, "deleted\nkept\nreplaced\n");
    for peer in &cluster.peers {
        until("a count of three keys", async || (peer.status().await?.member.keys == 3).then_some(())).await;
    }

    let (_unfinished, aborted) = begin_upload(&db, "kept", &data(LARGE + 1)).await;
    until_usage(&cluster, "uploading_bytes", 1..).await;
    aborted.abort();
    db.put_stream("expired", &value[..]).ttl(Duration::from_millis(1)).await?;
    db.put("replaced", "small").await?;
    db.delete("deleted").await?;
    until_usage(&cluster, "pending_bytes", 1..).await;
    until_usage(&cluster, "reclaimed_bytes", 3 * LARGE as u64..).await;
    let settled = "Objects: 1 (2.0 MiB), 0 B uploading, 0 B pending reclamation";
    until(settled, async || sh(&cluster, "henge status", 0).await.stdout.contains(settled).then_some(())).await;
    assert_yields(open(&db, "kept").await, &value).await;
    cluster.check_events();
    Ok(())
}
