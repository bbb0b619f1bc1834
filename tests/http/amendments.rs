//! Writes that test fields, append and return their value, through HTTP, the Rust client and the command.

use crate::harness::http::{Endpoint, JSON};
use crate::harness::process::henge;
use crate::harness::{Cluster, Frontend, assert_contains};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const IF_OPEN: &str = "if=status%3D%22open%22";

#[tokio::test]
async fn a_document_is_tested_changed_and_returned_in_one_request() {
    let cluster = Cluster::new("http-amendments", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    check_documents(&endpoints[0]).await;
    check_counter_expiry(&endpoints[0]).await;
    check_transactions(&endpoints[1]).await;
    check_concurrent_appends(&endpoints).await;
    check_siblings(&endpoints[2]).await;
    check_size_of_pages(&endpoints[2]).await;
    check_rust_client(&cluster).await;
    check_command(&cluster).await;
    cluster.check_events();
}

async fn check_documents(http: &Endpoint) {
    http.call("PATCH /doc/t?if=owner+missing", r#"{"owner":"ada"}"#, 412).await;
    http.call("PUT /doc/t", r#"{"status":"open","home":{"a":1},"list":[{"a":1}]}"#, 201).await;

    for (line, body, status, expected) in [
        ("POST /doc/t/notes", r#"{"append":["x",[1]]}"#, 200, json!(["x", [1]])),
        ("POST /doc/t/notes", r#"{"append": [ {"b": null} ] }"#, 200, json!(["x", [1], {"b": null}])),
        ("POST /doc/t/notes/1", r#"{"append":[2]}"#, 200, json!([1, 2])),
        ("POST /doc/t/views", r#"{"increment":2}"#, 200, json!(2)),
        ("POST /doc/t/tags", r#"{"add":["a"]}"#, 200, json!(["a"])),
        ("PATCH /doc/t/home", r#"{"b":2}"#, 200, json!({"a": 1, "b": 2})),
        ("PATCH /doc/t/list/0", r#"{"b":2}"#, 200, json!({"a": 1, "b": 2})),
        ("PUT /doc/t/owner", r#""ada""#, 201, json!("ada")),
    ] {
        assert_contains(&http.call(&format!("{line}?{IF_OPEN}&if=status!%3D%22open%22"), body, 412).await, &["status!="]);
        let returned = http.call(&format!("{line}?{IF_OPEN}&return"), body, status).await;
        assert_eq!(serde_json::from_str::<Value>(&returned).unwrap(), expected, "{line}");
    }

    let before = http.get("/doc/t").await;
    for (line, body, status, detail) in [
        ("POST /doc/t/status", r#"{"append":[1]}"#, 400, "not an array"),
        ("POST /doc/t/tags", r#"{"append":[1]}"#, 400, "not an array"),
        ("POST /doc/t/status/x", r#"{"append":[1]}"#, 400, "not an object"),
        ("POST /doc/t/notes", r#"{"append":[]}"#, 400, "one or more elements"),
        ("POST /doc/t/notes", r#"{"append":"x"}"#, 400, "one or more elements"),
        ("POST /doc/t/notes?w=all", r#"{"append":[1]}"#, 400, "majority"),
        ("PATCH /doc/t?if=status%3Dopen", "{}", 400, "condition 1 is invalid"),
        ("PATCH /doc/t?return&receipt", "{}", 400, "exclude each other"),
        ("DELETE /doc/t?if=views%3E2", "", 412, "views>2"),
    ] {
        assert_contains(&http.call(line, body, status).await, &[detail]);
    }
    assert_eq!(http.get("/doc/t").await.etag(), before.etag());

    let renewed = http.call(&format!("PATCH /doc/t/home?expire=600&{IF_OPEN}&return"), r#"{"a":null}"#, 200).await;
    assert_eq!(renewed.trim(), r#"{"b":2}"#);
    http.call("DELETE /doc/t?if=views%3D2", "", 204).await;
}

async fn check_counter_expiry(http: &Endpoint) {
    for path in ["/doc/counter", "/doc/fields/counter"] {
        for (ttl, minutes) in [("600", Some(10)), ("6000", Some(100)), ("keep", Some(100)), ("never", None)] {
            http.call(&format!("POST {path}?return&ttl={ttl}"), r#"{"increment":1}"#, 200).await;
            let seconds = http.get(path).await.header("henge-ttl").map(|seconds| seconds.parse::<u32>().unwrap());
            assert_eq!(seconds.map(|seconds| (seconds + 30) / 60), minutes, "{path} with ttl={ttl}");
        }
        assert_eq!(http.get(path).await.json(), 4);
    }
}

async fn check_transactions(http: &Endpoint) {
    http.call("PUT /doc/%7Bt%7D1", r#"{"status":"open"}"#, 201).await;
    let assign = json!({"operations": [
        {"key": "{t}1", "if": "status=\"open\"", "merge": {"status": "assigned"}},
        {"key": "{t}1", "path": "notes", "append": ["mine"], "return": true},
        {"key": "{t}busy", "add": ["ada"], "return": true},
        {"key": "{t}1", "if": ["notes has \"mine\"", "closed missing"], "return": true},
        {"key": "{t}none", "return": true},
    ]});

    let response = http.send_json("POST", "/transact", &assign.to_string()).await.ok().json();
    let values = Vec::from_iter(response["results"].as_array().unwrap().iter().map(|result| result["value"].clone()));
    let ticket = json!({"status": "assigned", "notes": ["mine"]});
    assert_eq!(values, [Value::Null, json!(["mine"]), json!(["ada"]), ticket.clone(), Value::Null]);

    let refused = http.send_json("POST", "/transact", &assign.to_string()).await;
    assert_eq!(refused.assert_status(412, "precondition-failed").json()["operation"], 0);
    assert_eq!(http.get("/doc/%7Bt%7D1").await.json(), ticket);
}

async fn check_concurrent_appends(endpoints: &[Endpoint]) {
    let mut clients = JoinSet::new();
    for (number, http) in (0..30).zip(endpoints.iter().cycle().cloned()) {
        clients.spawn(async move {
            let returned = http.call("POST /doc/log/lines?return", &json!({"append": [number]}).to_string(), 200).await;
            (number, serde_json::from_str::<Vec<u32>>(&returned).unwrap())
        });
    }

    let replies = clients.join_all().await;
    let lines: Vec<u32> = serde_json::from_value(endpoints[0].get("/doc/log/lines").await.json()).unwrap();
    assert_eq!(lines.len(), 30);
    assert!(replies.iter().all(|(number, seen)| lines.starts_with(seen) && seen.last() == Some(number)), "{replies:?}");
}

async fn check_siblings(http: &Endpoint) {
    let context = http.get("/doc/s:1").await.context().to_string();
    for json in [r#"{"n":1,"status":"open"}"#, r#"{"n":2,"status":"open"}"#] {
        http.request("PUT", "/doc/s:1", &[JSON, ("Henge-Context", &context)], Some(json.as_bytes())).await.assert_status(201, "");
    }
    http.put("/kv/s:2", "bytes").await.assert_status(201, "");
    http.call("PATCH /doc/s:1?if=n%3D2", r#"{"seen":true}"#, 412).await;

    let whole = http.get("/doc/s:1?siblings").await.json()["values"].clone();
    assert_eq!(whole.as_array().map(Vec::len), Some(2));
    let page = http.get("/keys?prefix=s:&siblings").await.ok().json();
    let batch = http.send_json("POST", "/batch/get?siblings", r#"{"keys":["s:1","s:2","s:3"]}"#).await.ok().json();
    for results in [&page["entries"], &batch["results"]] {
        assert_eq!((&results[0]["values"], &results[0]["status"], &results[1]["status"]), (&whole, &json!(200), &json!(409)));
    }
    assert_eq!((&batch["results"][2]["values"], &batch["results"][2]["status"]), (&json!([]), &json!(200)));

    // Bytes, and a document that looks like them.
    let context = http.get("/kv/alike").await.context().to_string();
    for (content_type, body) in [("application/octet-stream", "x"), ("application/json", r#"{"text":"x"}"#)] {
        let headers = [("Content-Type", content_type), ("Henge-Context", &context)];
        http.request("PUT", "/kv/alike", &headers, Some(body.as_bytes())).await.assert_status(201, "");
    }
    let read = http.send_json("POST", "/transact", r#"{"operations":[{"key":"alike","return":true}]}"#).await.ok().json();
    let mut kinds: Vec<String> = serde_json::from_value(read["results"][0]["conflict_kinds"][0].clone()).unwrap();
    kinds.sort();
    assert_eq!(kinds, ["bytes", "json"]);
}

/// Each document takes 100 kB in the store, and 1.2 MB as whole siblings.
async fn check_size_of_pages(http: &Endpoint) {
    for key in ["wide:1", "wide:2"] {
        let path = format!("/doc/{key}");
        http.call(&format!("PUT {path}"), &json!({"rank": 1, "text": "x".repeat(100_000)}).to_string(), 201).await;
        let context = http.get(&path).await.context().to_string();
        for number in 0..12 {
            let body = number.to_string();
            http.request("PUT", &format!("{path}/n"), &[JSON, ("Henge-Context", &context)], Some(body.as_bytes())).await;
        }
    }
    for query in ["", "&order=rank"] {
        let page = http.get(&format!("/keys?prefix=wide:&siblings{query}")).await.ok().json();
        assert_eq!((&page["keys"], &page["more"]), (&json!(["wide:1"]), &json!(true)));
    }
}

async fn check_rust_client(cluster: &Cluster) {
    let db = henge::Db::from(cluster.client().await);
    let is_open = r#"status="open""#;
    db.put_json("r", &json!({"status": "open"})).await.unwrap();
    db.append("r", "notes", "a").await.unwrap();
    let ticket: Value = db.append("r", "notes", &[1]).when(is_open).returning().await.unwrap();
    assert_eq!(ticket, json!({"status": "open", "notes": ["a", [1]]}));

    db.patch("r", "status", "closed").when(is_open).when("notes exists").await.unwrap();
    assert!(matches!(db.delete("r").when(is_open).await, Err(henge::Error::ConditionFailed { .. })));
    assert_contains(&db.delete("r").when("status=open").await.unwrap_err().to_string(), &["condition 1 is invalid"]);
    assert_eq!(db.increment("count", 3).returning::<i64>().await.unwrap(), 3);
}

async fn check_command(cluster: &Cluster) {
    for (line, code, expected) in [
        (r#"put c {"n":1}"#, 0, ""),
        ("patch c.notes --append hello --if n=1 --return", 0, r#"{"n":1,"notes":["hello"]}"#),
        ("incr c.n 2 --if n<2", 0, "3"),
        ("incr c.n 2 --if n<2", 7, "c does not meet `n<2`"),
        ("del missing --if n=1", 7, "missing does not exist"),
    ] {
        let output = henge(&Vec::from_iter(line.split(' ').chain(["--peer", &cluster.peers[0].address]))).await;
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        assert_contains(&if code == 0 { output.stdout } else { output.stderr }, &[expected]);
    }
}
