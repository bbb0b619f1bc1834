//! `henge export` and `henge load` against real peers.

use crate::harness::process::{CommandOutput, PROGRAM, command, run};
use crate::harness::{Cluster, Frontend, assert_contains, bytes, henge, json, put, read, tools, value};
use crate::resp_client::Redis;
use henge::client::Client;
use henge::message::{Body, Expire, PatchBody, Put, TTL_ABSOLUTE, Typed, Update};
use henge::unstable::client::RawClient;
use henge::unstable::message::{Reply, Request};
use serde_json::{Value as Json, json};
use std::fs;

/// In the year 2100.
const EXPIRY_MS: u64 = 4_102_444_800_000;

/// Runs a shell script in the cluster's folder, where `henge` is a client of the cluster.
async fn shell(cluster: &Cluster, script: &str) -> CommandOutput {
    let script = format!("henge() {{ \"$0\" \"$@\"; }}; {script}");
    let mut shell = command("sh");
    run(shell.args(["-c", &script, PROGRAM]).env("HENGE_PEER", cluster.addresses().join(",")).current_dir(cluster.folder.path()))
        .await
}

/// Runs a script that prints one JSON object.
async fn report(cluster: &Cluster, script: &str, code: i32) -> Json {
    let output = shell(cluster, script).await;
    assert_eq!(output.code, Some(code), "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

fn save(cluster: &Cluster, name: &str, contents: impl AsRef<[u8]>) {
    fs::write(cluster.folder.path().join(name), contents).unwrap();
}

async fn add_to_set(client: &Client, key: &'static str, path: &str, members: &[&'static [u8]]) {
    let members = members.iter().map(|member| (*member).into()).collect();
    client.update(Update::elements(key.into(), path, members, Vec::new())).await.unwrap();
}

#[tokio::test]
async fn an_export_with_a_peer_down_loads_into_another_cluster_unchanged() {
    let (mut source, target) = (Cluster::formed("export-source", 3).await, Cluster::formed("export-target", 1).await);
    let client = source.client().await;
    let ttl_ms = TTL_ABSOLUTE | EXPIRY_MS;
    for put in [
        put("binary", bytes(b"\0\xff")),
        Put { ttl_ms, ..put("document", Body::Json(r#"{"a":1.50,"b":1E3,"c":12345678901234567890123}"#.into())) },
        put("empty", bytes(b"")),
        Put { ttl_ms, ..put("page", Body::Typed(Typed::new("text/html", b"<p>\n").unwrap())) },
        put("string", json(&json!("hi"))),
        Put { key: b"\xffkey"[..].into(), ..put("", bytes(b"hi")) },
    ] {
        client.put(put).await.unwrap();
    }
    client.update(Update::increment("counter".into(), "", -7)).await.unwrap();
    assert!(matches!(client.request(Request::from(Expire::of("counter".into(), EXPIRY_MS))).await, Reply::Written(_)));
    add_to_set(&client, "set", "", &[b"a", b"\xff"]).await;
    source.peers[0].kill().await;

    let expected = r#"{"key":"binary","base64":"AP8="}
{"key":"counter","counter":-7,"expiry_ms":4102444800000}
{"key":"document","value":{"a":1.50,"b":1E3,"c":12345678901234567890123},"expiry_ms":4102444800000}
{"key":"empty","text":""}
{"key":"page","text":"<p>\n","content_type":"text/html","expiry_ms":4102444800000}
{"key":"set","set":["a",{"base64":"/w=="}]}
{"key":"string","value":"hi"}
{"key":{"base64":"/2tleQ=="},"text":"hi"}
"#;
    let exported = shell(&source, "henge export").await;
    assert_eq!((exported.code, &*exported.stdout), (Some(0), expected), "{exported:?}");
    assert_contains(&exported.stderr, &["8 keys exported"]);
    assert_eq!(shell(&source, "henge export --prefix s | wc -l").await.stdout.trim(), "2");

    save(&target, "export.jsonl", expected);
    assert_eq!(report(&target, "henge load export.jsonl --verify --json", 4).await["different"], 8);
    add_to_set(&target.client().await, "set", "", &[b"old"]).await;
    // The second load must not add to the counter.
    for _ in 0..2 {
        assert_eq!(report(&target, "henge load - --json < export.jsonl", 0).await["acked"], 8);
        assert_eq!(shell(&target, "henge export").await.stdout, expected);
    }
    assert_eq!(report(&target, "henge load export.jsonl --verify --json", 0).await["equal"], 8);

    save(&target, "expired.jsonl", r#"{"key":"string","value":1,"expiry_ms":5}"#);
    assert_eq!(report(&target, "henge load expired.jsonl --json", 0).await["expired"], 1);
    assert_eq!(value(&read(&target.client().await, "string").await), "hi");

    source.peers[1].kill().await;
    save(&source, "old", "kept");
    let failed = shell(&source, "henge export -o old --patience 0; echo $?; cat old").await;
    assert_eq!(failed.stdout, "3\nkept", "{failed:?}");
}

#[tokio::test]
async fn an_export_reports_every_key_that_it_changes_or_omits() {
    let cluster = Cluster::formed("export-losses", 1).await;
    let client = cluster.client().await;
    client.update(Update::increment("counter".into(), "n", 2)).await.unwrap();
    add_to_set(&client, "set", "tags", &[b"a"]).await;
    client.put(put("exact", json(&json!({ "n": 2, "tags": ["a"] })))).await.unwrap();
    client.put(put("mixed", json(&json!({ "name": "Ada" })))).await.unwrap();
    let lock = PatchBody::Set { path: "lock".into(), json: "true".into() };
    client.update(Update { ttl_ms: TTL_ABSOLUTE | EXPIRY_MS, ..Update::of("mixed".into(), lock) }).await.unwrap();
    let context = client.put(put("siblings", bytes(b"first"))).await.unwrap().context;
    for sibling in [b"older", b"newer"] {
        client.put(Put { context: context.clone(), ..put("siblings", bytes(sibling)) }).await.unwrap();
    }
    save(&cluster, "large", vec![0; (1 << 20) + 1]);

    let summary = report(&cluster, "henge put -f large && henge export -o out --json", 5).await;
    let losses = json!([
        { "key": "counter", "losses": ["nested_counter"] },
        { "key": "large", "losses": ["large_object"] },
        { "key": "mixed", "losses": ["mixed_expiry"] },
        { "key": "set", "losses": ["nested_set"] },
        { "key": "siblings", "losses": ["siblings"] },
    ]);
    assert_eq!((&summary["keys"], &summary["inexact_keys"]), (&json!(5), &losses));
    let expected = r#"{"key":"counter","value":{"n":2}}
{"key":"exact","value":{"n":2,"tags":["a"]}}
{"key":"mixed","value":{"lock":true,"name":"Ada"}}
{"key":"set","value":{"tags":["a"]}}
{"key":"siblings","text":"newer"}
"#;
    assert_eq!(fs::read_to_string(cluster.folder.path().join("out")).unwrap(), expected);
    assert_contains(
        &shell(&cluster, "henge export").await.stderr,
        &["key large: a large object", "5 keys changed", "henge backup"],
    );
    assert_eq!(report(&cluster, "henge export -o out --json --no-inspect", 5).await["uninspected"], 4);
}

#[tokio::test]
async fn a_sorted_set_survives_a_json_tool() {
    if !tools::available("jq", &["--version"]) {
        return;
    }
    let cluster = Cluster::new("export-sorted", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(redis.call("ZADD z 1815 ada 0.1 b -inf c inf d").await, ":4");
    let exported = shell(&cluster, "henge export").await.stdout;
    assert_eq!(exported.trim_end(), r#"{"key":"z","type":"zset","value":{"ada":1815E-0,"b":0.1E-0,"c":"-inf","d":"inf"}}"#);

    assert_eq!(redis.call("ZADD z 1.7976931348623157e308 e 5e-324 f").await, ":2");
    let expected = redis.call("ZRANGE z 0 -1 WITHSCORES").await;
    let copy = r#"henge export --prefix z | jq '.key = "copy"' | henge load - --json"#;
    assert_eq!(report(&cluster, copy, 0).await["acked"], 1);
    assert_eq!(redis.call("ZRANGE copy 0 -1 WITHSCORES").await, expected);
    assert_eq!(report(&cluster, &format!("{copy} --verify"), 0).await["equal"], 1);
}

#[tokio::test]
async fn collections_whose_text_exceeds_one_write_are_exported_and_loaded() {
    let cluster = Cluster::new("export-large", 1).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for first in (0..40_000).step_by(2_000) {
        let pairs = String::from_iter((first..first + 2_000).map(|number| format!(" {number} a:member:{number:07}")));
        assert_eq!(redis.call(&format!("ZADD sorted{pairs}")).await, ":2000");
    }
    assert_eq!(redis.call(&format!("PEXPIREAT sorted {EXPIRY_MS}")).await, ":1");

    // Each of these characters takes six bytes of text.
    let name = |number: usize| format!("{number}{}", "\u{2}".repeat(4_000));
    for first in (0..250).step_by(25) {
        let names = Vec::from_iter((first..first + 25).map(name));
        assert_eq!(redis.call(&format!("SADD set {}", names.join(" "))).await, ":25");
        assert_eq!(redis.call(&format!("HSET hash {} v", names.join(" v "))).await, ":25");
    }

    // Too many nulls for the first write, and a leaf that is too long for a patch.
    let client = cluster.client().await;
    let set = async |path: String, json: Json| {
        client.update(Update::of("nested".into(), PatchBody::Set { path, json: json.to_string().into() })).await.unwrap();
    };
    set("long".into(), json!(["x".repeat(300_000)])).await;
    for number in 0..46 {
        set(format!("a.{}", name(number)), json!(null)).await;
        set(format!("b.{number}"), json!({ "c.d": {}, "": { "e": [null], "f": 1.5 } })).await;
    }

    assert_eq!(report(&cluster, "henge export -o first --json", 0).await["keys"], 4);
    let first = fs::read_to_string(cluster.folder.path().join("first")).unwrap();
    assert!(first.lines().all(|line| line.len() > 1 << 20));
    for key in ["sorted", "set", "hash", "nested"] {
        client.put(put(key, json(&json!({ "stale": 1 })))).await.unwrap();
    }

    assert_eq!(report(&cluster, "henge load first --json", 0).await["acked"], 4);
    assert!(shell(&cluster, "henge export").await.stdout == first);
    assert_eq!(redis.call("ZRANGE sorted -1 -1 WITHSCORES").await, "[a:member:0039999 39999]");
}

#[tokio::test]
async fn a_collection_beyond_the_limits_leaves_its_key_unchanged() {
    let cluster = Cluster::formed("import-oversized", 1).await;
    let client = cluster.client().await;
    client.put(put("k", json(&json!("kept")))).await.unwrap();

    let names = Vec::from_iter((0..300).map(|number| format!("{number:04000}")));
    let fields = Json::from_iter(names.iter().map(|name| (name.clone(), 1)));
    for line in [
        json!({ "key": "k", "set": names }),
        json!({ "key": "k", "set": ["x".repeat(5_000)] }),
        json!({ "key": "k", "value": fields }),
    ] {
        save(&cluster, "line", line.to_string());
        assert_eq!(report(&cluster, "henge load line --json", 4).await["refused"], 1);
        assert_eq!(value(&read(&client, "k").await), "kept");
    }
}

#[tokio::test]
async fn a_table_with_repeated_keys_loads_verifies_and_exports() {
    let cluster = Cluster::formed("import-table", 1).await;
    // More keys than one page of a scan, more text than a pipe holds, and one key in every fourth row.
    let row = |n: usize| format!("{:04};{n};{}\r\n", if n.is_multiple_of(4) { 0 } else { n }, "x".repeat(200));
    save(&cluster, "rows.csv", format!("\u{feff}Rows\r\n\r\nid;n;text\r\n{}", (0..1_600).map(row).collect::<String>()));
    let load = "henge load rows.csv --key id --parse n --json";
    let summary = report(&cluster, load, 0).await;
    assert_eq!([&summary["lines"], &summary["records"], &summary["acked"], &summary["repeated"]], [1_603, 1_600, 1_600, 399]);
    assert_eq!(summary["repeated_lines"][0], json!({ "line": 8, "key": "0000" }));
    assert_contains(&summary["notes"].to_string(), &["give --key for each"]);
    let client = cluster.client().await;
    assert_eq!(value(&read(&client, "0000").await)["n"], 1_596);
    assert_eq!(value(&read(&client, "0007").await)["id"], "0007");

    assert_eq!(report(&cluster, &format!("{load} --verify --paths 200"), 0).await["different"], 0);
    client.put(put("0000", json(&json!(1)))).await.unwrap();
    assert_eq!(report(&cluster, &format!("{load} --verify"), 4).await["different"], 1);

    let exported = shell(&cluster, "henge export").await.stdout;
    assert!(exported.lines().count() == 1_201 && exported.lines().is_sorted());
    let closed = shell(&cluster, "{ henge export; echo $? >&2; } | head -1").await;
    assert_eq!((&*closed.stdout, &*closed.stderr), ("{\"key\":\"0000\",\"value\":1}\n", "0\n"));
}

#[tokio::test]
async fn the_manuals_recipes_load_dumps_decoded_and_refuse_leased_keys() {
    if !tools::available("jq", &["--version"]) {
        return;
    }
    let cluster = Cluster::formed("import-dumps", 1).await;
    let consul = r#"[{"key": "app/", "flags": 0, "value": ""}, {"key": "app/port", "flags": 0, "value": "ODA4MA=="}]"#;
    let etcd = r#"{"header": {"revision": 4}, "count": 3, "kvs": [
        {"key": "YXBwLw==", "create_revision": 2, "mod_revision": 2},
        {"key": "YXBwL2xvY2s=", "create_revision": 3, "mod_revision": 3, "value": "MQ==", "lease": 7587},
        {"key": "YXBwL3BvcnQ=", "create_revision": 4, "mod_revision": 4, "value": "ODA4MA=="}]}"#;

    let manual = include_str!("../docs/use/import-export.md");
    for (program, dump, code, messages) in [("consul kv", consul, 0, &[][..]), ("etcdctl get", etcd, 4, &["line 2", "lease 7587"])]
    {
        save(&cluster, "FILE", dump.replace('\n', ""));
        let refused = shell(&cluster, "henge put app/ old; henge put app/port old; henge load FILE").await;
        assert_eq!(refused.code, Some(4), "{refused:?}");
        assert_contains(&refused.stderr, &["docs/use/import-export.md"]);

        let recipe = &manual[manual.find(program).unwrap()..];
        let filter = &recipe[recipe.find('|').unwrap()..recipe.find("| henge load -").unwrap()];
        let loaded = shell(&cluster, &format!("cat FILE {filter} | henge load -")).await;
        assert_eq!(loaded.code, Some(code), "{loaded:?}");
        assert_contains(&loaded.stderr, messages);
        let exported = shell(&cluster, "henge export --prefix app/").await;
        assert_eq!(exported.stdout, "{\"key\":\"app/\",\"text\":\"\"}\n{\"key\":\"app/port\",\"text\":\"8080\"}\n", "{exported:?}");
    }
}

#[tokio::test]
async fn import_suggests_load() {
    let output = henge(&["import", "people.csv"]).await;
    assert_eq!(output.code, Some(2));
    assert!(output.stderr.contains("'load'") && !output.stderr.contains("export"), "{output:?}");
}

#[tokio::test]
async fn load_reports_bad_input_with_its_exit_code() {
    let cluster = Cluster::formed("import-errors", 1).await;
    save(&cluster, "lines", "'a\\u001b' : 1\n'b' 2\n'a\\u001b' : 3\n");
    let output = shell(&cluster, "henge load lines").await;
    assert_eq!(output.code, Some(4));
    assert_contains(&output.stdout, &["3 lines: 2 acknowledged, 1 with a repeated key, 1 malformed"]);
    assert_contains(&output.stderr, &["line 2, column 5: expected ':'", r"line 3, key a\u{1b}: repeated", "1 line not loaded"]);

    save(&cluster, "cut.json", "[{\"id\": 1},\n {\"id\"");
    let summary = report(&cluster, "henge load cut.json --key id --json", 4).await;
    assert_eq!([&summary["acked"], &summary["input_error_line"]], [1, 2]);

    let path = cluster.folder.path().join("book.xlsx");
    fs::write(&path, b"PK\x03\x04\x14\0").unwrap();
    let output = henge(&["load", path.to_str().unwrap(), "--key", "id", "--peer", &cluster.peers[0].address]).await;
    assert_eq!((output.code, &*output.stdout, output.stderr.lines().count()), (Some(4), "", 1), "{output:?}");
    assert_eq!(shell(&cluster, "henge load - < .").await.code, Some(2));
}
