//! The JSON commands, which the differential test's Redis lacks.

use super::{WRONG_TYPE, assert_replies};
use crate::harness::{Cluster, Frontend, bytes, json, put};
use crate::resp_client::Redis;
use henge::message::Put;

#[tokio::test]
async fn json_commands_read_and_change_paths_of_documents() {
    let cluster = Cluster::new("resp-json", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(
        &mut redis,
        &[
            ("JSON.GET d", "nil"),
            ("JSON.DEL d", ":0"),
            ("JSON.SET d $.a 1", "-ERR new objects must be created at the root"),
            ("JSON.SET d $ {} XX", "nil"),
            (r#"JSON.SET d $ {"a":{"n":1.0},"list":[1,{"x":2}]} NX"#, "+OK"),
            ("JSON.SET d . {} NX", "nil"),
            ("EXPIREAT d 4000000000", ":1"),
            ("JSON.GET d $.a.n", "[1.0]"),
            ("JSON.GET d NOESCAPE .list[1].x", "2"),
            ("JSON.GET d $.none", "[]"),
            ("JSON.GET d .none", "-ERR Path '.none' does not exist"),
            ("JSON.GET d $.a $.none", r#"{"$.a":[{"n":1.0}],"$.none":[]}"#),
            (r#"JSON.SET d $["b.c"] null"#, "+OK"),
            ("JSON.SET d $.a.m true NX", "+OK"),
            ("JSON.SET d $.a.m false NX", "nil"),
            ("JSON.SET d $.a.o 1 XX", "nil"),
            ("JSON.SET d $.none.x 1", "nil"),
            ("JSON.SET d $.a.n.x 1", "nil"),
            ("JSON.SET d $.list[1].x 3", "+OK"),
            ("JSON.DEL d $.list[0]", ":1"),
            ("JSON.DEL d $.list[5]", ":0"),
            ("JSON.DEL d a.n", ":1"),
            ("JSON.GET d $", r#"[{"a":{"m":true},"b.c":null,"list":[{"x":3}]}]"#),
            ("EXPIRETIME d", ":4000000000"),
            ("MULTI", "+OK"),
            (r#"JSON.SET d $ {"a":1}"#, "+QUEUED"),
            ("JSON.DEL d $.a", "+QUEUED"),
            ("JSON.GET d", "+QUEUED"),
            ("EXEC", "[+OK :1 nil]"),
            ("EXISTS d", ":0"),
            ("JSON.SET d $.a 1 XX", "nil"),
            (r#"JSON.SET d $ {"a":{"b":1},"c":[1]}"#, "+OK"),
            ("JSON.SET d $.c[0] 2 NX", "nil"),
            ("JSON.SET d $.c[1] 2 XX", "nil"),
            ("JSON.SET d $.c[1] 2 NX", "-ERR array index out of range"),
            ("JSON.SET d $.a[0] 2", "-ERR array index out of range"),
            ("JSON.SET d $.c.name 2", "nil"),
            ("JSON.DEL d $.a.b", ":1"),
            ("JSON.DEL d $.c", ":1"),
            ("JSON.GET d", r#"{"a":{}}"#),
            ("JSON.DEL d $.a", ":1"),
            ("EXISTS d", ":0"),
            ("JSON.SET d $ [1,{}]", "+OK"),
            ("JSON.SET d $.name 1", "nil"),
            ("JSON.SET d $[1].name 1", "+OK"),
            ("JSON.DEL d $[0]", ":1"),
            ("JSON.GET d", r#"[{"name":1}]"#),
            ("HSETNX d f 1", WRONG_TYPE),
            ("JSON.DEL d $[0]", ":1"),
            ("EXISTS d", ":0"),
            ("JSON.SET d $ {}", "+OK"),
            ("JSON.DEL d $.none", ":0"),
            ("EXPIREAT d 4000000000", ":1"),
            ("JSON.SET d $ 1", "+OK"),
            ("EXPIRETIME d", ":4000000000"),
            ("JSON.DEL d", ":1"),
            ("EXISTS d", ":0"),
            (r#"JSON.SET j $ {"a":1E-0}"#, "+OK"),
            ("JSON.GET j", r#"{"a":1E-0}"#),
            (r#"JSON.SET j $.b "2E-0""#, "+OK"),
            ("JSON.SET j $.c 1E+0999", "+OK"),
            ("JSON.GET j $.b $.c", r#"{"$.b":["2E-0"],"$.c":[1E+0999]}"#),
            ("JSON.DEL j $.b", ":1"),
            ("TYPE j", "+string"),
            ("JSON.DEL j", ":1"),
            ("ZADD z 1 a", ":1"),
            ("JSON.GET z", r#"{"a":1E-0}"#),
            ("JSON.SET z $ 1", WRONG_TYPE),
            ("JSON.DEL z", WRONG_TYPE),
            ("SET s {}", "+OK"),
            ("JSON.GET s", WRONG_TYPE),
            ("JSON.SET s $ 1", WRONG_TYPE),
            ("JSON.DEL s", WRONG_TYPE),
            ("JSON.SET d $ []", "+OK"),
        ],
    )
    .await;
    // Deleting the last member must not uncover an older sibling.
    let client = cluster.client().await;
    let context = client.put(put("siblings", bytes(b"first"))).await.unwrap().context;
    for body in [bytes(b"older"), json(&serde_json::json!({"a": 1, "b": 2}))] {
        client.put(Put { context: context.clone(), ..put("siblings", body) }).await.unwrap();
    }
    let script =
        [("JSON.DEL siblings $.a", ":1"), ("GET siblings", r#"{"b":2}"#), ("JSON.DEL siblings $.b", ":1"), ("GET siblings", "nil")];
    assert_replies(&mut redis, &script).await;
    for (command, message) in [
        ("JSON.GET d $..a", "only simple paths"),
        ("JSON.GET d INDENT x", "formatting"),
        ("JSON.SET d $ {", "not JSON"),
        ("JSON.SET d $ { NX", "not JSON"),
        ("JSON.SET d $[0] 1", "out of range"),
        ("JSON.SET d $ 1 NX XX", "syntax"),
    ] {
        let refused = redis.call(command).await;
        assert!(refused.starts_with("-ERR ") && refused.contains(message), "{command}: {refused}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn setting_a_path_does_not_revive_a_deleted_document() {
    let cluster = Cluster::new("resp-json-race", 3).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let mut setter = Redis::connect(cluster.peers[0].resp()).await;
    let mut deleter = Redis::connect(cluster.peers[1].resp()).await;
    for _ in 0..100 {
        assert_eq!(setter.call(r#"JSON.SET d $ {"a":{"b":1}}"#).await, "+OK");
        let (_, deleted) = tokio::join!(setter.call("JSON.SET d $.a.c 2"), deleter.call("JSON.DEL d"));
        assert_eq!((deleted, setter.call("EXISTS d").await), (":1".into(), ":0".into()));
    }
    cluster.check_events();
}
