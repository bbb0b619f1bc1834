//! Serial keys in `henge status`, `get` and `scan`, and over HTTP.

use super::last_reply;
use super::serial::{connect, run, start};
use crate::harness::process::{self, PROGRAM};
use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

async fn stderr_of(cluster: &Cluster, command: &str, code: i32) -> String {
    let command = format!("--peer {} {command}", cluster.peers[0].address);
    let output = henge(&Vec::from_iter(command.split(' '))).await;
    assert_eq!(output.code, Some(code), "{command}: {output:?}");
    output.stderr
}

async fn first_json(cluster: &Cluster, command: &str, code: i32) -> Value {
    serde_json::from_str(run(cluster, &format!("{command} --json"), code).await.lines().next().unwrap()).unwrap()
}

#[tokio::test]
async fn the_command_line_shows_serial_keys_of_every_type() {
    let cluster = start("serial-keys", 2, &[]).await;
    assert!(!stderr_of(&cluster, "get text", 1).await.contains("--serial"));

    // The commands below ask the other peer.
    let mut redis = connect(&cluster, 1).await;
    let fill = "SELECT 3; SET text v EX 9000; HSET hash f v; SADD set m; ZADD zset 2 a 1.5 b; XADD log 1-1 f v; RPUSH list a b";
    assert_eq!(last_reply(&mut redis, fill).await, ":2");
    for (key, text, value) in [
        ("text", "v", json!("v")),
        ("hash", "f\tv\n", json!([["f", "v"]])),
        ("set", "m\n", json!(["m"])),
        ("zset", "b\t1.5\na\t2\n", json!([["b", "1.5"], ["a", "2"]])),
        ("log", "1-1\tf\tv\n", json!([["1-1", "f", "v"]])),
        ("list", "a\nb\n", json!(["a", "b"])),
    ] {
        let command = format!("get --serial --db 3 {key}");
        assert_eq!(run(&cluster, &command, 0).await, text);
        let found = first_json(&cluster, &command, 0).await;
        assert_eq!((&found["value"], found["ttl_ms"].is_u64()), (&value, key == "text"));
    }

    assert_eq!(run(&cluster, "scan --serial --db 3 l", 0).await, "list\nlog\n");
    assert_eq!(run(&cluster, "scan --serial --db 3 --values li", 0).await, "list\t[\"a\",\"b\"]\n");
    assert_eq!(run(&cluster, "scan --serial --db 3 --limit 4", 0).await.lines().count(), 4);
    assert_contains(&run(&cluster, "status", 0).await, &["Serial keys: 6", "6 in database 3"]);
    until("the keys are counted", async || (first_json(&cluster, "status", 0).await["serial"]["keys"] == 6).then_some(())).await;

    assert_contains(&stderr_of(&cluster, "get text", 1).await, &["text not found", "henge get --serial --db 3"]);
    assert_contains(&stderr_of(&cluster, "scan", 0).await, &["henge scan --serial --db 3"]);
    assert_eq!(first_json(&cluster, "get --serial text", 1).await, json!({ "key": "text", "db": 0, "found": false }));
    for refused in ["get --serial --etag k", "get --serial -r one k", "scan --serial --after k"] {
        assert_contains(&stderr_of(&cluster, refused, 2).await, &["cannot be used with"]);
    }

    assert_eq!(last_reply(&mut redis, "SELECT 0; EVAL return(redis.call('SET',string.char(255),'binary')) 0").await, "+OK");
    assert_eq!(first_json(&cluster, "scan --serial", 0).await["key"], json!({ "base64": "/w==" }));
    let mut get = process::command(PROGRAM);
    get.args(["--peer", &cluster.peers[0].address, "get", "--serial"]).arg(OsStr::from_bytes(b"\xff"));
    assert_eq!(process::run(&mut get).await.stdout, "binary");
}

#[tokio::test]
async fn large_serial_values_arrive_whole_or_in_pages_and_within_a_tokens_rights() {
    let cluster = Cluster::new("serial-pages", 1).serving(&[Frontend::Resp, Frontend::Serial, Frontend::Http]);
    let cluster = cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await;
    let long = "x".repeat(400_000);
    let fill = format!("RPUSH secret a b c d; RPUSH app:jobs a {long} b; SETRANGE large 16777215 x");
    assert_eq!(last_reply(&mut connect(&cluster, 0).await, &fill).await, ":16777216");

    assert_eq!(run(&cluster, "get --serial app:jobs", 0).await, format!("a\n{long}\nb\n"));
    run(&cluster, "get --serial large -o $/large", 0).await;
    let large = std::fs::read(cluster.folder.path().join("large")).unwrap();
    assert_eq!((large.len(), large.last()), (16 << 20, Some(&b'x')));

    let http = cluster.peers[0].http();
    for (cursor, expected) in [(0, json!([false, 1])), (1, json!([true, 2])), (2, json!([false, null]))] {
        let page = http.get(&format!("/serial/value?key=app:jobs&cursor={cursor}")).await.ok().json();
        assert_eq!(json!([page["truncated"], page["cursor"]]), expected);
    }
    assert_eq!(http.get("/serial/queues").await.ok().json()["keys"][0]["key"], "secret");
    http.get("/serial/value").await.assert_status(400, "bad-query");
    http.get("/serial/value?key=").await.assert_status(404, "not-found");
    assert!(http.get("/serial/key").await.assert_status(404, "no-such-place").text().contains("/serial/keys"));

    let token = run(&cluster, "token create app --rights read --prefix app:", 0).await;
    std::fs::write(cluster.folder.path().join("token"), &token).unwrap();
    assert_eq!(run(&cluster, "--token-file $/token scan --serial", 0).await, "app:jobs\n");
    run(&cluster, "--token-file $/token get --serial secret", 4).await;

    let bearer = format!("Bearer {}", token.trim());
    let queues = http.request("GET", "/serial/queues", &[("Authorization", &bearer)], None).await.ok().json();
    assert_eq!(queues, json!({ "keys": [{ "key": "app:jobs", "type": "list", "length": 3, "ttl_ms": null }], "cursor": null }));
}

#[tokio::test]
async fn a_cluster_without_the_serial_port_says_so() {
    let cluster = Cluster::new("serial-absent", 1).form_with(&["--replicas", "1", "--partitions", "16"]).await;
    assert_contains(&stderr_of(&cluster, "scan --serial", 4).await, &["--resp-serial"]);
    assert_eq!(first_json(&cluster, "status", 0).await.get("serial"), Some(&Value::Null));
}
