//! `henge top`, `/activity`, the slow log and `CLIENT KILL`.

use super::cli;
use crate::harness::s3::{Request, S3};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, until};
use crate::resp_client::Redis;
use rustix::process::Signal;
use serde_json::{Value, json};

const FRONTENDS: [Frontend; 4] = [Frontend::Resp, Frontend::Serial, Frontend::Http, Frontend::S3];

async fn token(peer: &Peer, name: &str, rights: &str) -> String {
    cli(peer, &["token", "create", name, "--rights", rights]).await.stdout.trim().to_string()
}

async fn connect_as(address: &str, token: &str) -> Redis {
    let mut redis = Redis::connect(address).await;
    assert_eq!(redis.call(&format!("AUTH {token}")).await, "+OK");
    redis
}

/// The given fields of each row.
fn columns(rows: &Value, fields: &[&str]) -> Vec<Value> {
    rows.as_array().unwrap().iter().map(|row| fields.iter().map(|field| row[field].clone()).collect()).collect()
}

#[tokio::test]
async fn top_finds_a_key_whose_requests_are_spread_over_the_peers_and_names_a_frozen_one() {
    let mut cluster = Cluster::new("activity-top", 3).serving(&[Frontend::Resp]).form_with(&["--partitions", "8"]).await;
    let noisy = token(&cluster.peers[0], "noisy", "write").await;
    let mut first = connect_as(cluster.peers[0].resp(), &noisy).await;
    let mut second = Redis::connect(cluster.peers[1].resp()).await;
    for redis in [&mut first, &mut second] {
        redis.call("SELECT 2").await;
    }
    cluster.peers[2].signal(Signal::STOP);

    // At each peer, another key is busier than the hot one.
    let mut load = async || {
        let commands = |own: &str| [vec![format!("GET {own}"); 4], vec!["MGET hot\x1b".to_string(); 3]].concat();
        loop {
            first.pipeline(&[commands("a"), vec!["PING".into(); 20]].concat()).await;
            second.pipeline(&commands("b")).await;
        }
    };
    let top = async |flags: &[&str]| cli(&cluster.peers[0], &[&["top", "--seconds", "6", "--limit", "2"], flags].concat()).await;
    let (json, text) = tokio::select! {
        outputs = async { tokio::join!(top(&["--json"]), top(&[])) } => outputs,
        never = load() => never,
    };

    let sample: Value = serde_json::from_str(&json.stdout).unwrap_or_else(|_| panic!("{json:?}"));
    assert_eq!(columns(&sample["keys"], &["key", "db", "serial"])[0], json!(["hot\x1b", 2, false]), "{sample}");
    assert_eq!(columns(&sample["tokens"], &["token"]), [json!(["noisy"]), json!(["(no token)"])]);
    assert_eq!(columns(&sample["clients"], &["client"]), [json!(["127.0.0.1"])]);
    assert!(sample["peers"][0]["p99_ms"].is_number() && sample["peers"][2]["requests_per_second"].is_null(), "{sample}");
    assert_contains(&text.stdout, &["in database 2", "noisy", "peer-3 is left out"]);
    assert!(!text.stdout.contains('\x1b'));
}

#[tokio::test]
async fn the_activity_covers_every_frontend_and_the_largest_keys_of_every_kind() {
    let cluster = Cluster::new("activity-frontends", 2).serving(&FRONTENDS).form_with(&["--partitions", "8"]).await;
    let peer = &cluster.peers[1];
    let s3 = S3::clients(&cluster).await.remove(1);
    let mut redis = Redis::connect(peer.resp()).await;
    let mut serial = Redis::connect(peer.address_of(Frontend::Serial)).await;

    s3.call("PUT /files").ok();
    s3.send(Request::new("PUT /files/video").body(vec![7; 3 << 20])).ok();
    serial.call(&format!("RPUSH jobs {}", "x".repeat(300_000))).await;
    redis.pipeline(&Vec::from_iter((0..200).map(|field| format!("HSET hash {field} {}", "x".repeat(1_000))))).await;
    redis.call(&format!("SET string {}", "x".repeat(20_000))).await;
    redis.call(&format!("SET expired {} PX 1", "x".repeat(100_000))).await;

    let keys = [
        json!(["redis", false]),
        json!(["jobs", true]),
        json!(["http", false]),
        json!(["batch", false]),
        json!(["native", false]),
        json!(["files/video", false]),
    ];
    let activity = until("the activity has all keys", async || {
        redis.call("EXISTS redis").await;
        serial.call("LLEN jobs").await;
        peer.http().get("/kv/http").await;
        peer.http().send_json("POST", "/batch/get", r#"{"keys":["batch"]}"#).await;
        cli(peer, &["get", "native"]).await;
        s3.call("GET /files/video").ok();

        let activity = cluster.peers[0].http().get("/activity").await.ok().json();
        let found = columns(&activity["keys"], &["key", "serial"]);
        let has_serial_size = columns(&activity["largest"], &["key"]).contains(&json!(["jobs"]));
        (keys.iter().all(|key| found.contains(key)) && activity["largest_complete"] == true && has_serial_size).then_some(activity)
    })
    .await;

    let largest = [json!(["files/video"]), json!(["jobs"]), json!(["hash"]), json!(["string"])];
    assert_eq!(columns(&activity["largest"], &["key"])[..4], largest);
    assert_eq!(activity["largest"][0]["bytes"], 3 << 20);
    let heaviest = activity["tokens"].as_array().unwrap().iter().max_by_key(|row| row["bytes_per_second"].as_f64().unwrap() as u64);
    assert_eq!(heaviest.unwrap()["token"], "app");
}

#[tokio::test]
async fn the_slow_log_names_who_sent_what_and_shows_a_token_only_its_own_commands() {
    let cluster = Cluster::new("activity-slow", 1).serving(&FRONTENDS).flags(&["--slow-ms", "0"]).form().await;
    let peer = &cluster.peers[0];
    let web = token(peer, "web", "write").await;
    let mut redis = connect_as(peer.resp(), &web).await;
    let mut admin = Redis::connect(peer.resp()).await;
    let address = redis.call("CLIENT INFO").await.split(' ').find_map(|it| it.strip_prefix("addr=")).unwrap().to_string();

    redis.pipeline(&["CLIENT SETNAME shop", "SELECT 3"].map(String::from)).await;
    let line = format!(r#"client={address} client_name="shop" token="web" command="hset" db=3 key=cart took_ms="#);
    until("the log has room for the line", async || {
        redis.call("HSET cart secret-field secret-value").await;
        peer.stderr().contains(&line).then_some(())
    })
    .await;
    assert_contains(&admin.call("SLOWLOG GET 1").await, &[&format!("[hset cart] {address} shop]]")]);

    let session = "sess:0123456789abcdefghijklmnopq";
    until("both kinds of line have the key's beginning", async || {
        redis.call(&format!("GET {session}")).await;
        let log = peer.stderr();
        let has_line = |kind| log.lines().any(|line| line.contains(kind) && line.contains("key=sess:0123456789a..."));
        ["slow command", "slow request"].into_iter().all(has_line).then_some(())
    })
    .await;
    assert!(!peer.stderr().contains(session));
    assert_contains(&admin.call("SLOWLOG GET 1").await, &[session]);

    assert_eq!(admin.call("SLOWLOG RESET").await, "+OK");
    for command in ["MULTI", "INCR n", "EXEC"] {
        redis.call(command).await;
    }
    let mut serial = Redis::connect(peer.address_of(Frontend::Serial)).await;
    serial.pipeline(&["BLPOP queue 0.01", "LLEN queue", "LLEN other", "XREAD STREAMS events 0"].map(String::from)).await;
    peer.http().get("/doc/page/title?r=1").await;
    S3::clients(&cluster).await[0].call("GET /files/video");
    cli(peer, &["get", "native"]).await;
    let file = cluster.folder.path().join("large");
    std::fs::write(&file, vec![7; 2 << 20]).unwrap();
    cli(peer, &["put", "large", "-f", file.to_str().unwrap()]).await;
    connect_as(peer.resp(), &web).await.pipeline(&["GET before".into(), "RESET".into()]).await;

    let all = admin.call("SLOWLOG GET -1").await;
    assert_contains(&all, &["[exec n]", "[llen queue]", "[GET /doc page]", "[S3 GET files/video]", "[get native]"]);
    assert_contains(&all, &["[xread events]", "[upload large]"]);
    assert!(!all.contains("blpop") && !all.contains("hset") && !peer.stderr().contains("secret-"), "{all}");

    assert_eq!(redis.call("SLOWLOG LEN").await, ":5");
    let own = redis.call("SLOWLOG GET").await;
    assert!(own.contains("[get before]") && !own.contains("queue"), "{own}");
    assert_contains(&redis.call("SLOWLOG RESET").await, &["-NOPERM", "use an admin token"]);

    cli(peer, &["token", "revoke", "web"]).await;
    let namesake = cli(peer, &["token", "create", "web", "--rights", "read", "--prefix", "z"]).await.stdout;
    assert!(!connect_as(peer.resp(), namesake.trim()).await.call("SLOWLOG GET").await.contains("before"));

    for _ in 0..130 {
        admin.call("PING").await;
    }
    assert_eq!(admin.call("SLOWLOG LEN").await, ":128");
}

#[tokio::test]
async fn client_kill_closes_the_connections_that_match_all_filters() {
    let cluster = Cluster::new("activity-kill", 1).serving(&[Frontend::Serial]).form().await;
    let address = cluster.peers[0].address_of(Frontend::Serial);
    let worker = token(&cluster.peers[0], "worker", "write").await;
    let mut admin = Redis::connect(address).await;
    let mut blocked = connect_as(address, &worker).await;
    let mut subscriber = connect_as(address, &worker).await;

    assert_contains(&blocked.call("CLIENT KILL TYPE normal").await, &["-NOPERM"]);
    subscriber.call("SUBSCRIBE news").await;
    blocked.send(b"BLPOP jobs 0\r\n").await;
    until("it is blocked", async || admin.call("INFO clients").await.contains("blocked_clients:1").then_some(())).await;

    assert_eq!(admin.call("CLIENT KILL USER worker MAXAGE 1000").await, ":0");
    assert_eq!(admin.call("CLIENT KILL USER worker TYPE normal").await, ":1");
    assert_eq!(blocked.next().await, None);
    assert_eq!(admin.pipeline(&["RPUSH jobs one", "LLEN jobs", "PUBLISH news x"].map(String::from)).await, [":1", ":1", ":1"]);

    assert_eq!(admin.call("CLIENT KILL USER default").await, ":0");
    assert_eq!(admin.call(&format!("CLIENT KILL LADDR {address}")).await, ":1");
    subscriber.skip_to_end().await;
    let list = admin.call("CLIENT LIST").await;
    let own = list.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
    assert_eq!(list.lines().count(), 1);
    assert_eq!(admin.call(&format!("CLIENT KILL {own}")).await, "+OK");
    assert_eq!(admin.next().await, None);
}

#[tokio::test]
async fn the_bytes_of_mget_and_exec_count_for_the_key_that_has_them() {
    let cluster = Cluster::new("activity-bytes", 1).serving(&[Frontend::Resp, Frontend::Http]).form().await;
    let peer = &cluster.peers[0];
    let mut redis = Redis::connect(peer.resp()).await;
    redis.pipeline(&["a", "b"].map(|key| format!("SET {key} {}", "x".repeat(100_000)))).await;

    let poll = async || peer.http().get("/activity").await.ok().json();
    let idle = until("a sample", async || Some(poll().await).filter(|activity| activity["seconds"] != 0.0)).await;
    assert_eq!(idle["clients"], json!([]), "the viewer does not count");

    let keys = until("the activity has all keys", async || {
        redis.pipeline(&["MGET small a", "MULTI", "PING", "GET b", "EXEC"].map(String::from)).await;
        let keys = poll().await["keys"].take();
        (keys.as_array().unwrap().len() == 3).then_some(keys)
    })
    .await;
    for key in keys.as_array().unwrap() {
        let bytes_per_request = key["bytes_per_second"].as_f64().unwrap() / key["requests_per_second"].as_f64().unwrap();
        assert_eq!(bytes_per_request > 10_000.0, key["key"] != "small", "{keys}");
    }
}

#[tokio::test]
async fn the_slow_log_has_the_commands_whose_clients_gave_up() {
    let cluster = Cluster::new("activity-gave-up", 2).serving(&[Frontend::Serial]).flags(&["--slow-ms", "0"]);
    let mut cluster = cluster.form_with(&["--partitions", "8"]).await;
    let mut admin = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;
    let mut serial = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;
    serial.call("SET warm 1").await;

    cluster.peers[1].signal(Signal::STOP);
    serial.send(b"SET abandoned 1\r\n").await;
    drop(serial);
    until("it is logged", async || admin.call("SLOWLOG GET -1").await.contains("[set abandoned]").then_some(())).await;
}
