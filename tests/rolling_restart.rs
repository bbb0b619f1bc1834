//! Neither the Rust client nor a command fails while every peer is restarted in turn. `isolation` covers exports and backups.

use crate::harness::process::{PROGRAM, command};
use crate::harness::{Cluster, Frontend, Peer, Process, assert_contains, henge, until};
use henge::Db;
use henge::client::{ClientError, Options};
use henge::message::{KeyOperation, Mutation};
use henge::unstable::client::Admin;
use henge::unstable::membership::AdminRequest;
use std::io::{self, Cursor, Read, SeekFrom};
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncSeek, AsyncWriteExt, BufReader, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::{Interval, interval};

/// Several times what the socket buffers hold.
const OBJECT_BYTES: u64 = 40 << 20;

/// Connects through one peer, so that the client must discover the others.
async fn connect(cluster: &Cluster) -> Db {
    henge::connect(&cluster.peers[0].address).await.unwrap()
}

fn start(cluster: &Cluster, arguments: &[&str]) -> Process {
    let peers = cluster.addresses().join(",");
    let line = Vec::from_iter(arguments.iter().copied().chain(["--peer", &peers]).map(String::from));
    Process::start(cluster.folder.path(), arguments[0], &line)
}

async fn succeed(mut process: Process) -> Process {
    assert!(process.wait().await.success(), "{}", process.stderr());
    process
}

fn random_object() -> Vec<u8> {
    let mut data = Vec::new();
    std::fs::File::open("/dev/urandom").unwrap().take(OBJECT_BYTES).read_to_end(&mut data).unwrap();
    data
}

async fn read_to_end(mut reader: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut data = Vec::new();
    reader.read_to_end(&mut data).await.unwrap();
    data
}

/// A source that is slow until it is read a second time. From memory, an upload would leave this thread no time to stop a peer.
struct SlowSource<'a> {
    data: Cursor<&'a [u8]>,
    pace: Interval,
    has_been_read: bool,
    is_rewound: &'a AtomicBool,
}

impl AsyncRead for SlowSource<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.is_rewound.load(Ordering::Relaxed) {
            ready!(self.pace.poll_tick(cx));
            self.pace.reset();
        }
        self.has_been_read = true;
        Pin::new(&mut self.data).poll_read(cx, buffer)
    }
}

impl AsyncSeek for SlowSource<'_> {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        self.is_rewound.store(self.has_been_read, Ordering::Relaxed);
        Pin::new(&mut self.data).start_seek(position)
    }

    fn poll_complete(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.data).poll_complete(cx)
    }
}

/// Three peers, with the metrics that show which of them has an upload.
async fn form_for_uploads(name: &str) -> Cluster {
    Cluster::new(name, 3).serving(&[Frontend::Http]).form().await
}

/// Waits until an upload has stored a few more chunks, and restarts all peers. Its own is the first, before it can finish there.
async fn restart_during_upload(cluster: &mut Cluster) {
    let log_bytes = async || cluster.peers[0].status().await.unwrap().member.log_bytes;
    let before = log_bytes().await;
    until("chunks", async || (log_bytes().await > before + (1 << 20)).then_some(())).await;

    let has_stream = async |peer: &Peer| !peer.http().metrics().await.contains("\nhenge_streams 0\n");
    // The chunks may have been those of an earlier upload, which the peer had missed.
    let uploading = until("an upload is running", async || {
        let [first, second, third] = [0, 1, 2].map(|index| has_stream(&cluster.peers[index]));
        let have_streams: [bool; 3] = tokio::join!(first, second, third).into();
        have_streams.iter().position(|has_stream| *has_stream)
    })
    .await;

    cluster.peers.rotate_left(uploading);
    cluster.restart_all().await;
}

/// Sends each kind of request until `is_done`, and checks that every write is applied exactly once.
async fn work(db: Db, worker: usize, is_done: Arc<AtomicBool>) {
    let [plain, counter, total] = ["plain", "counter", "total"].map(|name| format!("{worker}:{name}"));
    let mut round = 0_u64;

    while !is_done.load(Ordering::Relaxed) {
        round += 1;
        db.put(format!("{plain}:{round}"), "value").await.unwrap();
        db.increment(&counter, 1).await.unwrap();
        db.transact([KeyOperation::new(total.clone()).then(Mutation::Add(1))]).await.unwrap();

        assert_eq!(db.get(format!("{plain}:{round}")).await.unwrap().unwrap(), "value");
        assert_eq!(db.get_json(&counter).await.unwrap(), Some(round));
        assert_eq!(db.get_json(&total).linearizable().await.unwrap(), Some(round));
        assert_eq!(db.scan(&counter).next().await.unwrap().unwrap(), counter);
    }
}

#[tokio::test]
async fn every_request_succeeds_and_every_write_is_applied_once() {
    for peers in [3, 5] {
        let mut cluster = Cluster::formed(&format!("rolling-requests-{peers}"), peers).await;
        let db = connect(&cluster).await;
        let is_done = Arc::new(AtomicBool::new(false));
        let workers = JoinSet::from_iter((0..24).map(|worker| work(db.clone(), worker, is_done.clone())));

        cluster.restart_all().await;
        cluster.restart_all().await;

        is_done.store(true, Ordering::Relaxed);
        workers.join_all().await;
    }
}

#[tokio::test]
async fn a_request_waits_for_the_links_of_a_restarted_peer() {
    let mut cluster = Cluster::formed("rolling-unlinked", 2).await;

    // With two peers there is no quorum anywhere until they are linked.
    for index in [0, 1, 0, 1] {
        cluster.peers[index].stop().await;
        cluster.peers[index].start().await;
        connect(&cluster).await.increment("counter", 1).await.unwrap();
    }

    assert_eq!(connect(&cluster).await.get_json("counter").await.unwrap(), Some(4));
}

#[tokio::test]
async fn short_commands_and_a_benchmark_succeed() {
    let mut cluster = Cluster::formed("rolling-short-commands", 3).await;
    let db = connect(&cluster).await;
    let bench = start(&cluster, &["bench", "--json", "-c6", "--keys=100", "--rate=1000", "--warm-up=0", "--seconds=4"]);
    until("the benchmark's keys", async || db.scan("bench:").next().await.unwrap()).await;

    let peers = cluster.addresses().join(",");
    let is_done = AtomicBool::new(false);
    let repeat = async |lines: &[&str]| {
        let mut rounds = 0;
        while !is_done.load(Ordering::Relaxed) {
            for line in lines {
                let line = format!("{line} --peer {peers}").replace('#', &rounds.to_string());
                let output = henge(&Vec::from_iter(line.split(' '))).await;
                assert_eq!(output.code, Some(0), "{line}: {output:?}");
            }
            rounds += 1;
        }
        rounds
    };
    let restart = async {
        cluster.restart_all().await;
        cluster.restart_all().await;
        is_done.store(true, Ordering::Relaxed);
    };

    let (increments, ..) = tokio::join!(
        repeat(&["incr counter", "put key# 1 --if-absent", "get key#", "why key#", "scan key", "del key#"]),
        repeat(&["status", "cluster status", "ring", "token list"]),
        restart,
    );

    assert_eq!(db.get_json("counter").await.unwrap(), Some(increments));
    assert_contains(&succeed(bench).await.stdout(), &[r#""failed":{}"#, r#""lost":[]"#]);
}

/// Neither a shell that waits for input nor an `Admin` reads its connections.
#[tokio::test]
async fn idle_connections_are_replaced() {
    let mut cluster = Cluster::formed("rolling-idle", 3).await;
    let admin = Admin::connect(&cluster.peers[0].address, &Options::default()).await.unwrap();
    let mut shell = tokio::process::Command::from(command(PROGRAM));
    shell.args(["shell", "--peer", &cluster.peers[0].address]).kill_on_drop(true);
    let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = shell.stdin.take().unwrap();
    let mut output = BufReader::new(shell.stdout.take().unwrap()).lines();

    input.write_all(b"status\nincr counter\n").await.unwrap();
    while output.next_line().await.unwrap().unwrap() != "1" {}
    cluster.restart_all().await;

    input.write_all(b"incr counter\n").await.unwrap();
    drop(input);
    assert_eq!(output.next_line().await.unwrap().unwrap(), "2");
    admin.request(AdminRequest::Inspect).await.unwrap();

    cluster.peers[0].stop().await;
    assert!(matches!(admin.request(AdminRequest::Inspect).await, Err(ClientError::Unreachable { .. })));
}

#[tokio::test]
async fn an_upload_starts_over_and_a_download_resumes() {
    let mut cluster = form_for_uploads("rolling-streams").await;
    let db = connect(&cluster).await;
    let data = random_object();

    let file = cluster.folder.path().join("object");
    std::fs::write(&file, &data).unwrap();
    let put = start(&cluster, &["put", "file", "--if-absent", "--file", file.to_str().unwrap()]);
    restart_during_upload(&mut cluster).await;
    assert_contains(&succeed(put).await.stderr(), &["starting over"]);

    let is_rewound = AtomicBool::new(false);
    let pace = interval(Duration::from_millis(100));
    let mut source = SlowSource { data: Cursor::new(&data), pace, has_been_read: false, is_rewound: &is_rewound };
    source.data.set_position(7);
    let upload = db.put_seekable("seekable", source).if_absent().into_future();
    tokio::join!(upload, restart_during_upload(&mut cluster)).0.unwrap();
    assert!(is_rewound.into_inner(), "the upload was not interrupted");

    let download = db.get_stream("file").await.unwrap().unwrap();
    cluster.restart_all().await;
    assert!(read_to_end(download).await == data);
    assert!(read_to_end(db.get_stream("seekable").await.unwrap().unwrap()).await == data[7..]);
}

#[tokio::test]
async fn a_restore_reads_interrupted_objects_again() {
    let origin = Cluster::formed("rolling-restore-origin", 1).await;
    let file = origin.folder.path().join("backup").display().to_string();
    let objects = [random_object(), random_object()];

    // Two siblings, so that the second one's data is not at the start of the key.
    let db = connect(&origin).await;
    for key in ["before", "large", "later"] {
        db.put(key, "small").await.unwrap();
    }
    let context = db.get("large").siblings().await.unwrap().context;
    for object in &objects {
        db.put_stream("large", &object[..]).context(&context).await.unwrap();
    }
    succeed(start(&origin, &["backup", &file])).await;

    for interrupted in 0..objects.len() {
        let mut cluster = form_for_uploads(&format!("rolling-restore-{interrupted}")).await;
        let db = connect(&cluster).await;
        let restore = start(&cluster, &["restore", &file, "--json"]);
        if interrupted > 0 {
            until("the first sibling", async || db.scan("large").next().await.unwrap()).await;
        }
        restart_during_upload(&mut cluster).await;
        assert_contains(&succeed(restore).await.stdout(), &[r#""created":3"#]);

        let mut restored = Vec::new();
        for sibling in db.get_stream("large").siblings().await.unwrap().values {
            restored.push(read_to_end(sibling).await);
        }
        assert!(restored.len() == 2 && objects.iter().all(|object| restored.contains(object)));
    }
}
