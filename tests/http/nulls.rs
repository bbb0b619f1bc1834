//! Request bodies from generated clients, which send null for the members that they have no value for.

use crate::harness::http::Endpoint;
use crate::harness::{Cluster, Frontend};
use serde_json::{Value, json};

const PUT: &str = "json text base64 content_type context ttl";
const OPERATION: &str = "path if_match if_absent json text base64 content_type merge increment delete ttl expire";

/// Adds a null for each of `names` that the object lacks.
fn filled(mut object: Value, names: &str) -> Value {
    for name in names.split(' ') {
        object.as_object_mut().unwrap().entry(name).or_insert(Value::Null);
    }
    object
}

async fn post(http: &Endpoint, path: &str, body: Value) -> Value {
    http.send_json("POST", path, &body.to_string()).await.assert_status(200, "").json()
}

#[tokio::test]
async fn a_null_member_is_absent_unless_it_can_only_be_the_value() {
    let cluster = Cluster::new("http-nulls", 1).serving(&[Frontend::Http]).form().await;
    let http = &cluster.peers[0].http();
    let value_of = async |key: &str| http.get(&format!("/kv/{key}")).await.ok().text();

    let entries = [json!({"key": "text", "text": "a"}), json!({"key": "bytes", "base64": "Yg=="}), json!({"key": "null"})];
    post(http, "/batch/put", json!({"entries": entries.map(|entry| filled(entry, PUT))})).await;
    assert_eq!([value_of("text").await, value_of("bytes").await, value_of("null").await], ["a", "b", "null"]);

    for (operation, expected) in [
        (filled(json!({"key": "k", "json": {"n": 1}}), OPERATION), r#"{"n":1}"#),
        (filled(json!({"key": "k", "merge": {"n": 2}}), OPERATION), r#"{"n":2}"#),
        (filled(json!({"key": "k", "path": "n", "increment": 1}), OPERATION), r#"{"n":3}"#),
        (filled(json!({"key": "k", "if_match": "*"}), OPERATION), r#"{"n":3}"#),
        (filled(json!({"key": "k", "expire": 600}), OPERATION), r#"{"n":3}"#),
        (json!({"key": "k", "path": "n", "increment": 0, "merge": null}), r#"{"n":3}"#),
        (json!({"key": "k", "path": "n", "if_match": "*", "json": null}), r#"{"n":null}"#),
        (filled(json!({"key": "k"}), OPERATION), "null"),
        (filled(json!({"key": "k", "text": "c"}), OPERATION), "c"),
    ] {
        post(http, "/transact", json!({"operations": [&operation]})).await;
        assert_eq!(value_of("k").await, expected, "{operation}");
    }

    http.send_json("POST", "/transact", r#"{"operations": [{"key": "k", "merge": null}]}"#).await.assert_status(400, "bad-body");
    post(http, "/transact", json!({"operations": [filled(json!({"key": "k", "delete": true}), OPERATION)]})).await;
    post(http, "/batch/delete", json!({"entries": [{"key": "text", "context": null}]})).await;
    assert_eq!([http.get("/kv/k").await.status, http.get("/kv/text").await.status], [404, 404]);

    for (path, update) in [("/doc/counter", json!({"increment": 1})), ("/doc/set", json!({"add": ["a"]}))] {
        http.send_json("POST", path, &filled(update, "increment add remove").to_string()).await.ok();
    }
    for subject in [json!({"key": "bytes"}), json!({"prefix": "by"})] {
        post(http, "/changes", filled(subject, "prefix key cursor wait limit refresh")).await;
    }
}
