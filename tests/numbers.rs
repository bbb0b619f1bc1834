//! Stored numbers keep their spelling on every path. Results are compared as text, because `serde_json::Value` would round them.

use crate::harness::http::Endpoint;
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Cluster, Frontend, assert_contains, connect};
use crate::resp_client::Redis;
use henge::Db;
use henge::message::{Quorum, Update};
use serde_json::value::RawValue;

const NUMBERS: [&str; 9] = [
    "1.0",
    "-0",
    "1E3",
    "1e400",
    "-1.50e-400",
    "9007199254740993",
    "18446744073709551616",
    "-123456789012345678901234567890123456789012",
    "0.1000000000000000055511151231257827",
];

/// A normalized document with the number as a member, in an array, and in an object within that.
fn document(number: &str) -> String {
    format!(r#"{{"list":[{number},{{"n":{number}}}],"n":{number}}}"#)
}

/// Peers, of which the first has both frontends.
struct Store {
    cluster: Cluster,
    http: Endpoint,
}

impl Store {
    async fn start(name: &str, count: usize) -> Store {
        let mut cluster = Cluster::new(name, count);
        cluster.peers[0].serve(&[Frontend::Http, Frontend::Resp]);
        Store { http: cluster.peers[0].http(), cluster: cluster.form().await }
    }

    async fn db(&self) -> Db {
        self.cluster.client().await.into()
    }

    /// Runs a command, split at spaces, and asserts its exit code. Returns its standard output.
    async fn henge(&self, line: &str, code: i32) -> String {
        let mut henge = command(PROGRAM);
        henge.args(line.split(' ')).env("HENGE_PEER", &self.cluster.peers[0].address).current_dir(self.cluster.folder.path());
        let output = run(&mut henge).await;
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output.stdout.trim_end().to_owned()
    }

    /// Writes `document(number)`, and then two concurrent values of its member `c`: the number and a string.
    async fn put_conflict(&self, key: &str, number: &str) {
        let db = self.db().await;
        let context = db.put_json(key, &raw(&document(number))).returning_context().await.unwrap();
        db.patch(key, "c", &raw(number)).context(&context).await.unwrap();
        db.patch(key, "c", "other").context(&context).await.unwrap();
    }
}

fn raw(json: &str) -> Box<RawValue> {
    RawValue::from_string(json.into()).unwrap()
}

#[tokio::test]
async fn the_rust_client_keeps_numbers() {
    let store = Store::start("numbers-client", 1).await;
    let db = store.db().await;
    for number in NUMBERS {
        let document = document(number);
        db.put_json("k", &raw(&document)).await.unwrap();
        db.update_json("k", |mut values: Vec<Box<RawValue>>| values.remove(0)).await.unwrap();
        db.compare_and_swap_json("k", |value: Option<Box<RawValue>>| value).await.unwrap();
        assert_eq!(db.get("k").await.unwrap().unwrap(), document);
        assert_eq!(db.get_json::<Box<RawValue>>("k").path("list.1.n").await.unwrap().unwrap().get(), number);

        store.put_conflict("k", number).await;
        let mut siblings = db.get("k").siblings().await.unwrap().values;
        siblings.sort();
        assert_eq!(siblings, [r#""other""#, number].map(|value| format!(r#"{{"c":{value},{}"#, &document[1..])));
    }
    db.put_json("k", &(i128::MIN, u128::MAX)).await.unwrap();
    assert_eq!(db.get_json("k").await.unwrap(), Some((i128::MIN, u128::MAX)));
}

#[tokio::test]
async fn http_keeps_numbers() {
    let store = Store::start("numbers-http", 1).await;
    for number in NUMBERS {
        let document = document(number);
        store.http.call("PUT /kv/k", &document, 201).await;
        assert_eq!(store.http.call("GET /kv/k", "", 200).await, document);

        store.http.call("PUT /doc/k", &format!(r#"{{"list":[0,{{}},{number}]}}"#), 201).await;
        store.http.call("PATCH /doc/k", &format!(r#"{{"n":{number}}}"#), 204).await;
        store.http.call("PATCH /doc/k/list/1", &format!(r#"{{"n":{number}}}"#), 204).await;
        let list = store.http.get("/doc/k/list").await;
        store.http.request("DELETE", "/doc/k/list/2", &[("If-Match", list.etag())], None).await.assert_status(204, "");
        store.http.call("PUT /doc/k/list/0", number, 201).await;
        assert_eq!(store.http.call("GET /doc/k", "", 200).await, document);
        assert_eq!(store.http.call("GET /doc/k/list/1/n", "", 200).await, number);

        // The console reads through `/batch/get`.
        store.http.call("POST /batch/put", &format!(r#"{{"entries":[{{"key":"b","json":{document}}}]}}"#), 200).await;
        assert_contains(&store.http.call("POST /batch/get", r#"{"keys":["b"]}"#, 200).await, &[&format!(r#""value":{document}"#)]);

        store.put_conflict("k", number).await;
        for body in
            [store.http.call("GET /doc/k", "", 300).await, store.http.call("POST /batch/get", r#"{"keys":["k"]}"#, 200).await]
        {
            assert_contains(&body, &[&format!(r#""value":{document}"#), &format!(r#""values":[{number},"other"]"#)]);
        }
    }
}

#[tokio::test]
async fn resp_keeps_numbers() {
    let store = Store::start("numbers-resp", 1).await;
    let mut redis = Redis::connect(store.cluster.peers[0].resp()).await;
    for number in NUMBERS {
        let document = document(number);
        assert_eq!(redis.call(&format!(r#"JSON.SET k $ {{"list":[0,{{"n":{number}}},0],"n":{number}}}"#)).await, "+OK");
        assert_eq!(redis.call(&format!("JSON.SET k $.list[0] {number}")).await, "+OK");
        assert_eq!(redis.call("JSON.DEL k $.list[2]").await, ":1");
        assert_eq!(redis.call("HSET k field 1").await, ":1");
        assert_eq!(redis.call("HINCRBY k field 1").await, ":2");
        assert_eq!(redis.call("HDEL k field").await, ":1");
        assert_eq!(redis.call("GET k").await, document);
        assert_eq!(redis.call("JSON.GET k $").await, format!("[{document}]"));
        assert_eq!(redis.call("JSON.GET k $.list[0] $.n").await, format!(r#"{{"$.list[0]":[{number}],"$.n":[{number}]}}"#));
        assert_eq!(redis.call("HGET k n").await, number);
        assert_contains(&redis.call("HGETALL k").await, &[&format!(r#"[{number},{{"n":{number}}}]"#)]);
    }
}

#[tokio::test]
async fn the_cli_keeps_numbers() {
    let store = Store::start("numbers-cli", 1).await;
    for number in NUMBERS {
        let document = document(number);
        let value = format!(r#""value":{document}"#);
        store.henge("del k", 0).await;
        store.henge(&format!(r#"put k {{"list":[{number},{{"n":{number}}}]}} --if-absent"#), 0).await;
        store.henge(&format!(r#"patch k --merge {{"n":{number}}}"#), 0).await;
        store.henge("update k -- cat", 0).await;
        assert_eq!(store.henge("get k", 0).await, document);
        assert_eq!(store.henge("query k.list.0", 0).await, number);
        for line in ["get k --json", "scan --values --json", "export"] {
            assert_contains(&store.henge(line, 0).await, &[&value]);
        }
        store.put_conflict("k", number).await;
        assert_contains(&store.henge("get k --json", 5).await, &[&value, &format!(r#""values":[{number},"other"]"#)]);
    }
}

#[tokio::test]
async fn load_keeps_numbers_and_verify_tells_them_apart() {
    let store = Store::start("numbers-load", 1).await;
    let write_input = |numbers: &[&str]| {
        // Unsorted members, so that the input differs from the stored text.
        let line = |(key, n)| format!("{{\"key\":\"{key}\",\"value\":{{\"n\":{n},\"list\":[{n},{{\"n\":{n}}}]}}}}\n");
        std::fs::write(store.cluster.folder.path().join("input"), numbers.iter().enumerate().map(line).collect::<String>())
            .unwrap();
    };
    write_input(&NUMBERS);
    store.henge("load input", 0).await;
    for (key, number) in NUMBERS.iter().enumerate() {
        assert_eq!(store.henge(&format!("get {key}"), 0).await, document(number));
    }
    assert_contains(&store.henge("load input --verify --paths 100 --json", 0).await, &[r#""different":0"#, r#""paths":18"#]);

    // As `f64`, each equals its counterpart or is out of range.
    write_input(&["1.00", "-0.0", "1000.0", "1e401", "-1.5e-401", "9007199254740992.0", "18446744073709551617"]);
    assert_contains(&store.henge("load input --verify --paths 100 --json", 4).await, &[r#""different":21"#]);
}

#[tokio::test]
async fn a_counter_beyond_64_bits_is_exact() {
    // A coordinator refuses to leave the range, so each peer adds its part while the others are down.
    let mut store = Store::start("numbers-counter", 3).await;
    for peer in &mut store.cluster.peers {
        peer.stop().await;
    }
    for peer in &mut store.cluster.peers {
        peer.start().await;
        let increment = Update { w: Quorum::Exactly(1), ..Update::increment("k".into(), "", i64::MAX) };
        connect(std::slice::from_ref(&peer.address)).await.update(increment).await.unwrap();
        peer.stop().await;
    }
    store.cluster.start().await;
    store.cluster.linked().await;
    let db = store.db().await;
    let total = 3 * i128::from(i64::MAX);
    assert_eq!(db.get_json("k").quorum(Quorum::All).await.unwrap(), Some(total));

    let total = (total - 1).to_string();
    let value = format!(r#""value":{total}"#);
    assert_contains(&store.henge("incr k -1 -w all --json", 0).await, &[&value]);
    assert_contains(&store.henge("get k --json", 0).await, &[&value]);
    assert_contains(&store.http.call("POST /batch/get", r#"{"keys":["k"]}"#, 200).await, &[&value]);
    assert_eq!(store.http.call("GET /kv/k", "", 200).await, total);
    assert_eq!(Redis::connect(store.cluster.peers[0].resp()).await.call("GET k").await, total);
}
