//! Keys, paths and JSON through the CLI, the shell and HTTP.

use crate::harness::http::Endpoint;
use crate::harness::process::{CommandOutput, PROGRAM};
use crate::harness::{Cluster, Frontend, TIMEOUT, assert_contains};
use std::fs::File;
use tokio::process::Command;
use tokio::time::timeout;

/// Three peers, the first with an HTTP listener.
struct Store {
    cluster: Cluster,
    http: Endpoint,
}

impl Store {
    async fn start(name: &str) -> Store {
        let mut cluster = Cluster::new(name, 3);
        cluster.peers[0].serve(&[Frontend::Http]);
        Store { http: cluster.peers[0].http(), cluster: cluster.form().await }
    }

    /// Runs a command, split at spaces, and asserts its exit code.
    async fn pipe(&self, line: &str, input: &[u8], code: i32) -> CommandOutput {
        let file = self.cluster.folder.path().join("input");
        std::fs::write(&file, input).unwrap();
        let mut command = Command::new(PROGRAM);
        command.env_clear().args(line.split(' ')).args(["--peer", &self.cluster.peers[0].address]);
        let running = command.stdin(File::open(file).unwrap()).kill_on_drop(true).output();
        let output = timeout(TIMEOUT, running).await.unwrap().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        let result = CommandOutput::new(output.status.code(), text(&output.stdout), text(&output.stderr));
        assert_eq!(result.code, Some(code), "{line}: {result:?}");
        result
    }

    /// The output of a command that succeeds without a warning.
    async fn stdout(&self, line: &str) -> String {
        let result = self.pipe(line, b"", 0).await;
        assert_eq!(result.stderr, "", "{line}");
        result.stdout
    }

    async fn stderr(&self, line: &str, code: i32) -> String {
        self.pipe(line, b"", code).await.stderr
    }
}

#[tokio::test]
async fn http_paths_index_into_arrays() {
    let store = Store::start("documents-http").await;
    store.http.call("PUT /doc/u?w=all", r#"{"tags":["a","b"]}"#, 201).await;
    for (request, body, status, tags) in [
        ("PUT /doc/u/tags/0", r#""z""#, 201, r#"["z","b"]"#),
        ("GET /doc/u/tags/2", "", 404, r#"["z","b"]"#),
        ("PUT /doc/u/tags/2", "1", 400, r#"["z","b"]"#),
        ("PUT /doc/u/tags/0?ttl=5", "1", 400, r#"["z","b"]"#),
        ("PATCH /doc/u/tags/x", "{}", 400, r#"["z","b"]"#),
        ("DELETE /doc/u/tags/-1", "", 400, r#"["z","b"]"#),
        ("PUT /doc/u/tags/1", r#"{"m":[1.0,2],"x":1}"#, 201, r#"["z",{"m":[1.0,2],"x":1}]"#),
        ("PATCH /doc/u/tags/1", "\u{feff}{\"x\":null,\"y\":2}", 204, r#"["z",{"m":[1.0,2],"y":2}]"#),
        ("DELETE /doc/u/tags/0", "", 428, r#"["z",{"m":[1.0,2],"y":2}]"#),
        ("DELETE /doc/u?path=tags.1.m.0", "", 428, r#"["z",{"m":[1.0,2],"y":2}]"#),
        ("PATCH /doc/u/tags/0", "null", 204, r#"[{"m":[1.0,2],"y":2}]"#),
        ("PATCH /doc/u/tags/0/m/1", "null", 204, r#"[{"m":[1.0],"y":2}]"#),
        ("DELETE /doc/u/tags/0/y", "", 204, r#"[{"m":[1.0]}]"#),
    ] {
        store.http.call(request, body, status).await;
        assert_eq!(store.http.call("GET /doc/u/tags", "", 200).await, tags, "{request}");
    }
    assert_eq!(store.http.call("GET /doc/u/tags/0/m/0", "", 200).await, "1.0");

    // Names in the body of a merge patch are never indexes (RFC 7396).
    store.http.call("PATCH /doc/u/tags", "\u{feff}{\"0\":1}", 204).await;
    assert_eq!(store.http.call("GET /doc/u", "", 200).await, r#"{"tags":{"0":1}}"#);
    store.http.call("DELETE /doc/u/tags/0", "", 204).await;

    let context = store.stdout("put c [0] --print-context").await;
    for sibling in ["[1]", "[2]"] {
        store.stdout(&format!("put c {sibling} --context={context}")).await;
    }
    for (method, body, status) in [("PUT", "3", 409), ("PATCH", "3", 409), ("DELETE", "", 428), ("GET", "", 300)] {
        store.http.call(&format!("{method} /doc/c/0"), body, status).await;
    }
}

#[tokio::test]
async fn a_repeated_delete_removes_one_element() {
    let store = Store::start("documents-repeated").await;
    for (request_header, response_header) in [("If-Match", "etag"), ("Henge-Context", "henge-context")] {
        store.http.call("PUT /doc/u", r#"{"tags":["a","b","c"]}"#, 201).await;
        let read = store.http.get("/doc/u/tags").await;
        let headers = [(request_header, read.headers[response_header].as_str())];

        store.http.request("DELETE", "/doc/u/tags/0", &headers, None).await.assert_status(204, "");
        store.http.request("DELETE", "/doc/u/tags/0", &headers, None).await;
        assert_eq!(store.http.call("GET /doc/u/tags", "", 200).await, r#"["b","c"]"#, "{request_header}");
    }
}

#[tokio::test]
async fn cli_paths_index_into_arrays() {
    let store = Store::start("documents-cli").await;
    store.stdout(r#"put u {"tags":["a","b"]}"#).await;
    store.stdout("patch u.tags.0 z").await;
    assert_eq!(store.stdout("query u.tags.0").await, "z");
    assert_contains(&store.stdout("why u.tags.0").await, &["tags"]);
    assert_contains(&store.stderr("patch u.tags.2 z", 4).await, &["tags.2", "length 2"]);
    assert_contains(&store.stderr("incr u.tags.0", 4).await, &["`tags.0` holds a string"]);
    assert_contains(&store.stderr("patch u.tags[0] y", 2).await, &["write .0"]);
    store.stdout("del u.tags.1").await;
    store.stderr("query u.tags.1", 1).await;
    assert_eq!(store.stdout("get u").await, r#"{"tags":["z"]}"#);
}

#[tokio::test]
async fn a_key_with_dots_is_not_silently_taken_for_a_path() {
    let store = Store::start("documents-dots").await;
    store.stdout(r#"put a@example.org {"n":1}"#).await;
    for (command, value) in [("del", ""), ("query", ""), ("why", ""), ("incr", ""), ("patch", " 2")] {
        for path in ["", ".n"] {
            let error = store.stderr(&format!("{command} a@example.org{path}{value}"), 2).await;
            assert_contains(&error, &[&format!(r#""a@example\\.org{path}""#)]);
        }
    }
    assert_contains(&store.pipe("shell", b"del a@example.org", 0).await.stderr, &[r#""a@example\\.org""#]);
    store.stderr("get a@example", 1).await;

    assert_eq!(store.stdout("incr a@example --path org").await, "1");
    for line in ["put a@example.org {}", r#"patch a@example.org --merge {"n":2}"#, "query a@example.org"] {
        assert_contains(&store.stderr(line, 0).await, &["warning", "path org of key a@example"]);
    }
    for line in ["del a@example.org", "patch a@example.org 5", "incr a@example.org"] {
        assert_contains(&store.stderr(line, 2).await, &["ambiguous", r#""a@example\\.org""#, "write a@example ", " org; nothing"]);
    }
    assert_eq!(store.stdout("get a@example").await, r#"{"org":1}"#);
    assert_eq!(store.stdout(r"query a@example\.org.n").await, "2");
    store.stdout(r"del a@example\.org").await;
    assert_contains(&store.stderr("expire a@example.org 5", 1).await, &["whole key"]);
    store.stdout("del a@example.org").await;
    assert_eq!(store.stdout("get a@example").await, "{}");
}

#[tokio::test]
async fn a_delete_in_the_syntax_of_redis_does_not_claim_success() {
    let store = Store::start("documents-del").await;
    store.stdout(r#"put cart:1 {"n":1}"#).await;
    store.stdout("put cart:2 {}").await;
    assert_contains(&store.stderr("del cart:1 cart:2", 2).await, &["one key at a time"]);
    assert_contains(&store.stderr("del cart:*", 2).await, &["--prefix"]);

    for line in ["del cart:1 missing", "del missing", "del missing?page=1"] {
        store.stdout(line).await;
    }
    assert_eq!(store.stdout("scan").await, "cart:1\ncart:2");
}

#[tokio::test]
async fn byte_order_marks_do_not_change_the_meaning_of_input() {
    let store = Store::start("documents-bom").await;
    let json = "\u{feff}{\"a\":\"é\"}\r\n";
    let utf16 = |order: fn(u16) -> [u8; 2]| json.encode_utf16().flat_map(order).collect::<Vec<u8>>();
    for (line, input) in [
        ("put k -", json.into()),
        ("put k - --type application/json", json.into()),
        ("put k -", utf16(u16::to_le_bytes)),
        ("put k -", utf16(u16::to_be_bytes)),
        (&format!("put k {json}"), Vec::new()),
        (&format!("patch k --merge {json}"), Vec::new()),
        ("shell", "\u{feff}patch k.a é\r\n".into()),
    ] {
        store.pipe(line, &input, 0).await;
        assert_eq!(store.stdout("query k.a").await, "é", "{line}");
        store.stdout("del k").await;
    }
    store.pipe("put k -", "\u{feff}{\"a\":".as_bytes(), 2).await;
    store.pipe("put k -", "\u{feff}text".as_bytes(), 0).await;
    assert_eq!(store.stdout("get k").await, "\u{feff}text");
    assert_contains(&store.pipe("put k -", b"{\"a\":\"\xe9\"}", 2).await.stderr, &["not UTF-8"]);
    store.pipe("load - --key a", &utf16(u16::to_le_bytes), 0).await;
    assert_eq!(store.stdout("query é.a").await, "é");
}

#[tokio::test]
async fn commands_report_values_that_they_cannot_change() {
    let store = Store::start("documents-types").await;
    store.stdout(&format!("incr n {}", i64::MAX)).await;
    assert_contains(&store.stderr("incr n", 4).await, &["would overflow"]);
    assert_eq!(store.stdout("incr n -1").await, (i64::MAX - 1).to_string());

    store.stdout(r#"put raw {"a":1} --raw"#).await;
    for line in ["patch raw.b 2", r#"patch raw --merge {"b":2}"#] {
        assert_contains(&store.stderr(line, 4).await, &["holds bytes"]);
    }
    assert_eq!(store.stdout("get raw").await, r#"{"a":1}"#);
    assert_contains(&store.stderr("incr raw --json", 4).await, &["nothing was written"]);
    assert_eq!(store.stdout("get raw").await, r#"{"a":1}"#);
}

#[tokio::test]
async fn input_that_is_probably_misread_is_refused() {
    let store = Store::start("documents-misread").await;
    store.stdout(r#"put k {"a":1}"#).await;
    for (line, input, cause) in [
        ("patch k.a ```json\n[1]\n```", "", "a code fence"),
        ("put k -", "// exported\n{}", "has comments"),
        ("put k -", "", "input is empty"),
        ("put k - --type image/png", "", "input is empty"),
    ] {
        assert_contains(&store.pipe(line, input.as_bytes(), 2).await.stderr, &[cause, "--raw"]);
    }
    assert_eq!(store.stdout("get k").await, r#"{"a":1}"#);

    for input in ["// exported\n{}", ""] {
        store.pipe("put k - --raw", input.as_bytes(), 0).await;
        assert_eq!(store.stdout("get k").await, input);
    }
}

#[tokio::test]
async fn json_output_shows_any_member_name() {
    let store = Store::start("documents-names").await;
    for name in ["Number", "RawValue"] {
        let document = format!(r#"{{"$serde_json::private::{name}":"x","a":[{{"$serde_json::private::{name}":1.0}},2]}}"#);
        store.stdout(&format!("put k {document}")).await;
        for line in ["get k --json", "scan --values --json", "scan --values --json --where a.1=2"] {
            assert_contains(&store.stdout(line).await, &[&format!(r#""value":{document}"#), r#""conflicts":[]"#]);
        }
    }
}
