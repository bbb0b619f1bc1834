//! Clients that close their connections without waiting for a reply.

use crate::harness::http::{Request, Response, begin};
use crate::harness::s3::{S3, pattern};
use crate::harness::values::{bytes, put};
use crate::harness::{Cluster, Frontend, Peer, until};
use crate::resp_client::{Redis, encoded};
use henge::client::Options;
use henge::unstable::client::Connection;
use henge::unstable::limits::VALUE_BYTES_MAX;
use rustix::process::Signal;
use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CLIENT_TIMEOUT: Duration = Duration::from_millis(600);

fn pipeline(commands: impl IntoIterator<Item = String>) -> Vec<u8> {
    commands.into_iter().flat_map(|command| encoded(&Vec::from_iter(command.split(' ')))).collect()
}

/// Returns once a client has timed out at the peer.
async fn freeze(peer: &mut Peer) {
    peer.signal(Signal::STOP);
    until("the peer to freeze", async || timeout(CLIENT_TIMEOUT, Redis::connect(peer.resp()).await.call("PING")).await.err()).await;
}

/// A connection ends after its last command.
async fn wait_until_alone(redis: &mut Redis) {
    until("the other connections to end", async || {
        redis.call("INFO clients").await.lines().any(|line| line == "connected_clients:1").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_peer_that_wakes_runs_no_redis_write_whose_client_has_closed() {
    let mut cluster = Cluster::new("abandoned-resp", 3).serving(&[Frontend::Resp]).form().await;
    let addresses = cluster.resp_addresses();
    let writes = ["SET $ old", "DEL $", "PEXPIRE $ 1", "GETDEL $", "MSET $ old", "MULTI; SET $ old; EXPIRE $ 900; EXEC"];
    let commands = |write: &str, key: &str| pipeline(write.replace('$', key).split("; ").map(String::from));

    let mut pooled = Vec::new();
    for _ in 0..writes.len() + 2 {
        let mut redis = Redis::connect(&addresses[0]).await;
        assert_eq!(redis.call("PING").await, "+PONG");
        pooled.push(redis);
    }
    let mut patient = pooled.pop().unwrap();
    let mut half_closed = pooled.pop().unwrap();
    freeze(&mut cluster.peers[0]).await;

    let mut keys = vec!["half".to_string()];
    for (index, (write, pooled)) in writes.into_iter().zip(pooled).enumerate() {
        for (kind, mut redis) in [("pooled", pooled), ("unaccepted", Redis::connect(&addresses[0]).await)] {
            keys.push(format!("{kind}{index}"));
            redis.send(&commands(write, &keys[keys.len() - 1])).await;
        }
    }

    // The close is behind more input than the peer reads at once.
    const PIPELINED: usize = 1_000;
    half_closed.send(&commands("SET $ old", "half").repeat(PIPELINED)).await;
    half_closed.finish().await;
    patient.send(&commands("SET $ kept", "awaited")).await;

    let mut next = Redis::connect(&addresses[1]).await;
    for key in &keys {
        assert_eq!(next.call(&format!("SET {key} new")).await, "+OK");
    }
    cluster.peers[0].signal(Signal::CONT);

    for _ in 0..PIPELINED {
        let reply = half_closed.next().await.expect("a reply");
        assert!(reply.starts_with("-UNAVAILABLE ") && reply.contains("nothing was written"), "{reply}");
    }
    drop(half_closed);
    assert_eq!(patient.next().await.as_deref(), Some("+OK"));
    wait_until_alone(&mut patient).await;

    for key in &keys {
        assert_eq!(next.call(&format!("GET {key}")).await, "new", "{key}");
    }
    assert_eq!(next.call("GET awaited").await, "kept");
}

#[tokio::test]
async fn a_peer_that_waits_for_its_first_links_runs_no_write_whose_client_has_closed() {
    const KEYS: usize = 20;
    let mut cluster = Cluster::new("abandoned-startup", 3).serving(&[Frontend::Resp]).form().await;
    let addresses = cluster.resp_addresses();
    assert!(cluster.peers[0].stop().await.success());
    cluster.peers[1].signal(Signal::STOP);
    cluster.peers[2].signal(Signal::STOP);
    cluster.peers[0].start().await;

    let mut impatient = Redis::connect(&addresses[0]).await;
    impatient.send(&pipeline((0..KEYS).map(|number| format!("SET k{number} old")))).await;
    impatient.finish().await;
    sleep(CLIENT_TIMEOUT).await;
    cluster.peers[1].signal(Signal::CONT);
    cluster.peers[2].signal(Signal::CONT);

    for _ in 0..KEYS {
        let reply = impatient.next().await.expect("a reply");
        assert!(reply.starts_with("-UNAVAILABLE "), "{reply}");
    }
}

#[tokio::test]
async fn a_peer_that_wakes_runs_nothing_of_a_pipeline_that_hides_its_close() {
    const COMMANDS: usize = 10_000;
    let mut cluster = Cluster::new("abandoned-pipeline", 3).serving(&[Frontend::Resp]).form().await;
    let addresses = cluster.resp_addresses();
    let mut patient = Redis::connect(&addresses[0]).await;
    freeze(&mut cluster.peers[0]).await;

    // Each is several times the receive buffer, so the rest and the close wait at the client.
    let sets = |key: &str| pipeline((0..COMMANDS).map(|number| format!("SET {key}{number} {number:0100}")));
    let mut abandoned = TcpStream::connect(&addresses[0]).unwrap();
    abandoned.set_write_timeout(Some(CLIENT_TIMEOUT)).unwrap();
    assert!(abandoned.write(&sets("abandoned")).unwrap() > 256 << 10);
    drop(abandoned);

    let awaited = sets("awaited");
    tokio::join!(patient.send(&awaited), async { cluster.peers[0].signal(Signal::CONT) });
    for _ in 0..COMMANDS {
        assert_eq!(patient.next().await.as_deref(), Some("+OK"));
    }

    wait_until_alone(&mut patient).await;
    assert_eq!(patient.call("KEYS abandoned*").await, "[]");
}

#[tokio::test]
async fn a_peer_that_wakes_runs_nothing_of_a_native_pipeline_that_hides_its_close() {
    const REQUESTS: usize = 500;
    let mut cluster = Cluster::new("abandoned-native", 3).serving(&[Frontend::Resp]).form().await;
    let mut abandoned = Connection::open(&cluster.peers[0].address, &Options::default()).await.unwrap();
    let mut patient = Connection::open(&cluster.peers[0].address, &Options::default()).await.unwrap();
    freeze(&mut cluster.peers[0]).await;

    for (connection, key) in [(&mut abandoned, "abandoned"), (&mut patient, "awaited")] {
        for number in 0..REQUESTS {
            connection
                .send(&henge::unstable::message::Request::from(put(&format!("{key}{number}"), bytes(&[b'x'; 2_000]))))
                .unwrap();
        }
    }
    // The sockets may not hold all of it.
    let _ = timeout(CLIENT_TIMEOUT, abandoned.flush()).await;
    drop(abandoned);

    tokio::join!(patient.flush(), async { cluster.peers[0].signal(Signal::CONT) }).0.unwrap();
    for _ in 0..REQUESTS {
        let (_, reply) = patient.recv().await.unwrap();
        assert!(matches!(reply, henge::unstable::message::Reply::Written(_)), "{reply:?}");
    }
    assert_eq!(Redis::connect(cluster.peers[0].resp()).await.call("KEYS abandoned*").await, "[]");
}

#[tokio::test]
async fn a_peer_that_wakes_runs_no_http_s3_or_native_write_whose_client_has_closed() {
    let mut cluster = Cluster::new("abandoned-http", 3).serving(&[Frontend::Resp, Frontend::Http, Frontend::S3]).form().await;
    let s3 = S3::clients(&cluster).await;
    s3[1].call("PUT /bucket").ok();
    s3[0].call("HEAD /bucket").ok();

    let mut native = Connection::open(&cluster.peers[0].address, &Options::default()).await.unwrap();
    let http = cluster.peers[0].address_of(Frontend::Http).to_string();
    freeze(&mut cluster.peers[0]).await;

    native.send(&henge::unstable::message::Request::from(put("native", bytes(b"old")))).unwrap();
    native.flush().await.unwrap();
    drop(native);

    let to_s3 = |request: Request| begin(&s3[0].address, &request.signed(&s3[0].credentials));
    let abandoned = [
        begin(&http, &Request::new("PUT /kv/put").body("old")),
        begin(&http, &Request::new("DELETE /kv/deleted")),
        to_s3(Request::new("PUT /bucket/put").body("old")),
        to_s3(Request::new("DELETE /bucket/deleted")),
        // Large enough for chunks, and small enough for the sockets.
        to_s3(Request::new("PUT /bucket/chunked").body(pattern(66 << 10, 0))),
    ];
    for socket in &abandoned {
        socket.shutdown(Shutdown::Write).unwrap();
    }

    let next = cluster.peers[1].http();
    for key in ["put", "deleted", "native"] {
        next.put(&format!("/kv/{key}"), "new").await.ok();
    }
    cluster.peers[0].signal(Signal::CONT);

    for mut socket in abandoned {
        let response = Response::read(&mut socket).unwrap();
        assert_eq!(response.status, 503, "{}", response.text());
    }
    for key in ["put", "deleted", "native"] {
        assert_eq!(cluster.peers[0].http().get(&format!("/kv/{key}")).await.ok().text(), "new", "{key}");
    }
    for key in ["put", "chunked"] {
        assert_eq!(s3[1].call(&format!("GET /bucket/{key}")).status, 404, "{key}");
    }
}

#[tokio::test]
async fn a_healthy_peer_runs_a_whole_pipeline_that_ends_with_a_close() {
    const COMMANDS: usize = 100_000;

    let cluster = Cluster::new("abandoned-pipeline", 1).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    redis.send(&pipeline((0..COMMANDS).map(|n| format!("INCR n{}", n % 100)))).await;
    redis.finish().await;

    for n in 0..COMMANDS {
        assert_eq!(redis.next().await, Some(format!(":{}", n / 100 + 1)));
    }
}

#[tokio::test]
async fn commands_run_although_their_replies_reset_the_connection() {
    const COMMANDS: usize = 300;

    let cluster = Cluster::new("abandoned-reset", 1).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let mut socket = TcpStream::connect(cluster.peers[0].resp()).unwrap();
    socket.write_all(&pipeline(vec!["INCR n".to_string(); COMMANDS])).unwrap();
    drop(socket);

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    until("the first command", async || (redis.call("GET n").await != "nil").then_some(())).await;
    wait_until_alone(&mut redis).await;
    assert_eq!(redis.call("GET n").await, COMMANDS.to_string());
}

#[tokio::test]
async fn a_shutdown_answers_large_sets_or_closes_their_connections() {
    let mut cluster = Cluster::new("abandoned-shutdown", 3).serving(&[Frontend::Resp]).form().await;
    let set = encoded(&["SET", "large", &"x".repeat(VALUE_BYTES_MAX + 200_000)]);

    // Each waits for the one before, so one of them is in progress at the signal.
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    redis.send(&set.repeat(4)).await;
    assert_eq!(redis.next().await.as_deref(), Some("+OK"));
    cluster.peers[0].signal(Signal::TERM);

    while let Some(reply) = redis.next().await {
        assert_eq!(reply, "+OK");
    }
    drop(redis);
    assert!(cluster.peers[0].wait().await.success());
}
