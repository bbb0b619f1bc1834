//! Tests of the HTTP frontend.

mod access;
mod amendments;
mod conditional;
mod generated_client;
mod idempotency;
mod nulls;
mod objects;
mod proxy;
mod semantics;
mod stale_owner;

use crate::harness::http::{Endpoint, JSON, Request, Response};
use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Frontend, Process, TIMEOUT, assert_contains, free_base_port, tools, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

#[tokio::test]
async fn values_are_written_read_and_removed_byte_for_byte() {
    let cluster = Cluster::new("http-values", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    one.get("/kv/a").await.assert_status(404, "not-found").context();
    assert_eq!(one.put("/kv/a", "hello").await.assert_status(201, "").body, b"");
    let found = other.get("/kv/a").await;
    assert_eq!(
        (found.assert_status(200, "").body.as_slice(), found.header("content-type")),
        (&b"hello"[..], Some("application/octet-stream"))
    );
    assert_eq!(found.header("x-content-type-options"), Some("nosniff"));

    // Keys may contain any bytes and can be read through any peer.
    let odd: Vec<u8> = (0..=255).collect();
    for key in ["a/b//c/", "%00%ff%FE", "%2F", "..%2f..", ".", "k%C3%A4se", "a+b%20c", &"k".repeat(4_096)] {
        one.request("PUT", &format!("/kv/{key}"), &[], Some(&odd)).await.assert_status(201, "");
        assert_eq!(other.get(&format!("/kv/{key}")).await.assert_status(200, "").body, odd, "{key}");
    }
    other.get("/kv/a%2Fb//c/").await.assert_status(200, "");

    // An empty value differs from a missing key.
    one.put("/kv/empty", "").await.assert_status(201, "");
    assert_eq!(other.get("/kv/empty").await.assert_status(200, "").header("content-length"), Some("0"));

    // JSON is stored as a document, with numbers preserved exactly.
    one.send_json("PUT", "/kv/doc", r#"{"b": 1.0, "a": [1e400]}"#).await.assert_status(201, "");
    let found = other.get("/kv/doc").await;
    assert_eq!((found.body.as_slice(), found.header("content-type")), (&br#"{"a":[1e400],"b":1.0}"#[..], Some("application/json")));

    // HEAD returns the same status and headers as GET.
    for path in ["/kv/a", "/kv/doc", "/kv/missing", "/kv/", "/doc/doc/b", "/status?x", "/nowhere", "/healthz"] {
        let without_date = |mut response: Response| {
            response.headers.remove("date");
            (response.status, response.headers)
        };
        let (get, head) = (one.get(path).await, one.request("HEAD", path, &[], None).await);
        assert_eq!(head.body, b"");
        // Two reads of the same state return the same context.
        assert_eq!(without_date(head), without_date(get), "{path}");
    }

    // Receipts are returned on request.
    let receipt = one.put("/kv/a?receipt&w=all&ttl=3600&strict", "again").await.assert_status(201, "").json();
    assert_eq!((receipt["acks"].as_array().map(Vec::len), &receipt["key"], &receipt["written"]), (Some(3), &json!("a"), &json!(1)));

    assert_eq!(other.request("DELETE", "/kv/a", &[], None).await.assert_status(204, "").body, b"");
    one.get("/kv/a").await.assert_status(404, "not-found");
    other.request("DELETE", "/kv/doc?receipt", &[], None).await.assert_status(200, "").json();
    cluster.check_events();
}

#[tokio::test]
async fn documents_are_read_and_changed_path_by_path() {
    let cluster = Cluster::new("http-documents", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    one.send_json("PUT", "/doc/ada", r#"{"name":"Ada","home":{"city":"London","zip.code":1}}"#).await.assert_status(201, "");
    assert_eq!(other.get("/doc/ada/home").await.assert_status(200, "").json(), json!({"city": "London", "zip.code": 1}));
    assert_eq!(other.get("/doc/ada/home/zip.code").await.assert_status(200, "").json(), json!(1));
    other.get("/doc/ada/home/street").await.assert_status(404, "not-found");

    other.send_json("PUT", "/doc/ada/home/city", r#""Paris""#).await.assert_status(201, "");
    let merge = ("Content-Type", "application/merge-patch+json; charset=utf-8");
    one.request("PATCH", "/doc/ada/home", &[merge], Some(br#"{"zip.code":null,"a/b":{"c":true}}"#)).await.assert_status(204, "");
    one.send_json("PATCH", "/doc/ada", r#"{"born":1815}"#).await.assert_status(204, "");
    let whole = json!({"name": "Ada", "born": 1815, "home": {"city": "Paris", "a/b": {"c": true}}});
    assert_eq!(other.get("/doc/ada").await.json(), whole);
    one.request("DELETE", "/doc/ada/home/a%2Fb", &[], None).await.assert_status(204, "");
    assert_eq!(other.get("/doc/ada/home").await.json(), json!({"city": "Paris"}));

    // The key is one path segment under /doc/, but the whole remaining path under /kv/.
    one.send_json("PUT", "/kv/x/y", r#"{"z":7}"#).await.assert_status(201, "");
    assert_eq!(other.get("/doc/x%2Fy/z").await.json(), json!(7));

    one.put("/kv/plain", "bytes").await.assert_status(201, "");
    other.get("/doc/plain").await.assert_status(409, "not-a-document");
    for (method, path, headers, kind) in [
        ("PATCH", "/doc/ada", vec![], "unsupported-type"),
        ("PATCH", "/doc/ada", vec![("Content-Type", "text/plain")], "unsupported-type"),
        ("PUT", "/doc/ada", vec![("Content-Type", "application/merge-patch+json")], "unsupported-type"),
        ("PUT", "/doc/ada", vec![JSON, ("Content-Encoding", "gzip")], "unsupported-type"),
    ] {
        one.request(method, path, &headers, Some(b"{}")).await.assert_status(415, kind);
    }
    for body in ["{", "", "nonsense", r#"1},"b":{"c":2"#] {
        let problem = one.send_json("PATCH", "/doc/ada/home", body).await.assert_status(400, "").json();
        assert_contains(problem["detail"].as_str().unwrap(), &["line"]);
    }
    one.request("DELETE", "/doc/ada", &[], None).await.assert_status(204, "");
    other.get("/doc/ada").await.assert_status(404, "not-found");
    cluster.check_events();
}

#[tokio::test]
async fn concurrent_writes_are_returned_as_siblings_until_resolved() {
    let cluster = Cluster::new("http-siblings", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    let created = one.put("/kv/plain?w=all", "first").await;
    let context = created.assert_status(201, "").context().to_string();
    let with = |context: &str| vec![("Henge-Context".to_string(), context.to_string())];
    let put = async |endpoint: &Endpoint, context: &str, body: &[u8]| {
        let headers = with(context);
        let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        endpoint.request("PUT", "/kv/plain?w=all", &headers, Some(body)).await.assert_status(201, "");
    };
    put(one, &context, b"left").await;
    put(other, &context, b"\xff\xfe").await;
    let both = one.get("/kv/plain").await;
    let siblings = both.assert_status(300, "").json();
    assert_eq!((&siblings["value"], &siblings["conflicts"][0]["path"]), (&Value::Null, &json!("")));
    let mut values: Vec<String> = siblings["conflicts"][0]["values"].as_array().unwrap().iter().map(ToString::to_string).collect();
    values.sort();
    assert_eq!(values, [r#"{"base64":"//4="}"#, r#"{"text":"left"}"#]);
    assert!(siblings["next"].as_str().unwrap().contains("Henge-Context"));

    let newest = other.get("/kv/plain?lww").await;
    assert_eq!((newest.assert_status(200, "").body.as_slice(), newest.header("henge-hidden")), (&b"\xff\xfe"[..], Some("1")));

    // A write whose context includes all siblings replaces them.
    put(one, both.context(), b"resolved").await;
    let resolved = other.get("/kv/plain").await;
    assert_eq!(resolved.assert_status(200, "").body, b"resolved");

    // In a document, only the path changed by both writes conflicts.
    one.send_json("PUT", "/doc/d?w=all", r#"{"a":1,"b":2}"#).await.assert_status(201, "");
    let seen = one.get("/doc/d").await;
    let headers = [JSON, ("Henge-Context", seen.context())];
    one.request("PATCH", "/doc/d?w=all", &headers, Some(br#"{"a":"left","x":1}"#)).await.assert_status(204, "");
    other.request("PATCH", "/doc/d?w=all", &headers, Some(br#"{"a":"right","y":2}"#)).await.assert_status(204, "");
    let both = other.get("/doc/d").await.assert_status(300, "").json();
    assert_eq!((&both["value"], &both["conflicts"][0]["path"]), (&json!({"b": 2, "x": 1, "y": 2}), &json!("a")));
    assert_eq!(one.get("/doc/d/b").await.assert_status(200, "").json(), json!(2));
    let seen = one.get("/doc/d/a").await;
    one.request("PUT", "/doc/d/a", &[JSON, ("Henge-Context", seen.assert_status(300, "").context())], Some(b"\"both\""))
        .await
        .assert_status(201, "");
    assert_eq!(other.get("/doc/d").await.assert_status(200, "").json(), json!({"a": "both", "b": 2, "x": 1, "y": 2}));

    // A context works as a read session token. Invalid contexts are rejected.
    let written = one.put("/kv/mine", "1").await;
    let session = [("Henge-Context", written.context())];
    assert_eq!(other.request("GET", "/kv/mine?r=one", &session, None).await.assert_status(200, "").body, b"1");
    for wrong in ["", "AAEC", "no context", resolved.context()] {
        one.request("PUT", "/kv/mine", &[("Henge-Context", wrong)], Some(b"2")).await.assert_status(400, "bad-context");
    }
    assert_eq!(other.get("/kv/mine").await.body, b"1");
    cluster.check_events();
}

/// The start of a PNG file; not valid UTF-8.
const PICTURE: &[u8] = b"\x89PNG\r\n\x1a\n\0\xff";

fn type_header(content_type: &str) -> [(&str, &str); 1] {
    [("Content-Type", content_type)]
}

#[tokio::test]
async fn content_types_survive_replication_restart_and_repair() {
    let mut cluster = Cluster::new("http-types", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    one.request("PUT", "/kv/cat?w=all", &type_header("image/png"), Some(PICTURE)).await.assert_status(201, "");
    for endpoint in &endpoints {
        let found = endpoint.get("/kv/cat").await;
        assert_eq!((found.assert_status(200, "").body.as_slice(), found.header("content-type")), (PICTURE, Some("image/png")));
        let head = endpoint.request("HEAD", "/kv/cat", &[], None).await;
        assert_eq!(head.assert_status(200, "").headers.iter().count(), found.headers.iter().count());
        let part = endpoint.request("GET", "/kv/cat", &[("Range", "bytes=1-3")], None).await;
        assert_eq!((part.assert_status(206, "").body.as_slice(), part.header("content-type")), (&b"PNG"[..], Some("image/png")));
    }
    // Content types are stored verbatim after trimming, except that empty, plain octet-stream and JSON types are normalised.
    for (sent, kept) in [
        ("Text/HTML;Charset=\"utf-8\"", "Text/HTML;Charset=\"utf-8\""),
        ("  text/plain ; x=y  ", "text/plain ; x=y"),
        ("application/x-www-form-urlencoded", "application/x-www-form-urlencoded"),
        ("application/octet-stream; x=y", "application/octet-stream; x=y"),
        ("Application/Octet-Stream", "application/octet-stream"),
        ("", "application/octet-stream"),
        ("application/JSON; charset=utf-8", "application/json"),
    ] {
        one.request("PUT", "/kv/typed", &type_header(sent), Some(b"1")).await.assert_status(201, "");
        let found = other.get("/kv/typed").await;
        assert_eq!((found.assert_status(200, "").body.as_slice(), found.header("content-type")), (&b"1"[..], Some(kept)), "{sent}");
    }
    // Stored content must not run in this origin or be embeddable by another site.
    one.request("PUT", "/kv/page", &type_header("text/html"), Some(b"<script>alert(1)</script>")).await.assert_status(201, "");
    let page = other.get("/kv/page").await;
    for (name, value) in [
        ("content-type", "text/html"),
        ("content-security-policy", "default-src 'none'; sandbox"),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        assert_eq!(page.header(name), Some(value), "{name}");
    }
    other.get("/doc/page").await.assert_status(409, "not-a-document");
    for wrong in ["image", "image/", "a/b/c", "a b/c", "a/b; \u{e9}", &format!("a/{}", "b".repeat(126))] {
        let problem = one.request("PUT", "/kv/page", &type_header(wrong), Some(b"x")).await.assert_status(400, "bad-header").json();
        assert_contains(problem["detail"].as_str().unwrap(), &["Content-Type"]);
    }
    one.request("PUT", "/kv/page", &[type_header("a/b")[0], type_header("a/b")[0]], Some(b"x"))
        .await
        .assert_status(400, "bad-header");
    assert_eq!(other.get("/kv/page").await.header("etag"), page.header("etag"), "nothing was written");

    // Values that differ only in content type are distinct siblings and have different ETags.
    let context = page.context();
    for content_type in ["text/html", "text/plain"] {
        let headers = [type_header(content_type)[0], ("Henge-Context", context)];
        one.request("PUT", "/kv/page?w=all", &headers, Some(b"<p>")).await.assert_status(201, "");
    }
    let both = other.get("/kv/page").await.assert_status(300, "").json();
    let mut values: Vec<String> = both["conflicts"][0]["values"].as_array().unwrap().iter().map(ToString::to_string).collect();
    values.sort();
    let shown = ["html", "plain"].map(|kind| format!(r#"{{"content_type":"text/{kind}","text":"<p>"}}"#));
    assert_eq!(values, shown);
    let newest = other.get("/kv/page?lww").await;
    assert_eq!(
        (newest.assert_status(200, "").header("content-type"), newest.header("henge-hidden")),
        (Some("text/plain"), Some("1"))
    );
    one.request("PUT", "/kv/page?w=all", &type_header("text/html"), Some(b"<p>")).await.assert_status(201, "");
    let (html, etag) = (other.get("/kv/page").await, |response: &Response| response.header("etag").map(str::to_string));
    assert_eq!(html.assert_status(200, "").header("content-type"), Some("text/html"));
    one.request("PUT", "/kv/page?w=all", &type_header("text/plain"), Some(b"<p>")).await.assert_status(201, "");
    let plain = other.get("/kv/page").await;
    assert!(etag(&plain) != etag(&html) && plain.body == html.body);
    let known = etag(&html).expect("an ETag");
    other.request("GET", "/kv/page", &[("If-None-Match", &known)], None).await.assert_status(200, "");

    // Batch endpoints.
    let entries = json!({"entries": [
        {"key": "b:css", "text": "a{}", "content_type": "text/css"},
        {"key": "b:png", "base64": "//4=", "content_type": "image/png"},
    ]});
    one.send_json("POST", "/batch/put", &entries.to_string()).await.assert_status(200, "");
    assert_eq!(other.get("/kv/b:png").await.header("content-type"), Some("image/png"));
    let results = other.send_json("POST", "/batch/get", r#"{"keys":["b:css","b:png"]}"#).await.assert_status(200, "").json();
    let shown: Vec<&Value> = results["results"].as_array().unwrap().iter().map(|result| &result["value"]).collect();
    assert_eq!(shown[0], &json!({"content_type": "text/css", "text": "a{}"}));
    assert_eq!(shown[1], &json!({"content_type": "image/png", "base64": "//4="}));
    assert_eq!(results["results"][1]["kind"], "bytes");

    // One peer misses a write and all peers restart. The value is repaired with its content type.
    cluster.peers[2].kill().await;
    one.request("PUT", "/kv/late", &type_header("image/png"), Some(PICTURE)).await.assert_status(201, "");
    cluster.peers[0].kill().await;
    cluster.peers[1].kill().await;
    cluster.start().await;
    cluster.linked().await;
    for key in ["late", "cat"] {
        let path = format!("/kv/{key}");
        let found = endpoints[2].get(&format!("{path}?r=all")).await;
        assert_eq!(
            (found.assert_status(200, "").body.as_slice(), found.header("content-type")),
            (PICTURE, Some("image/png")),
            "{key}"
        );
        // After read repair, the third peer returns the same with R=1.
        let own = until("the value at peer-3", async || {
            Some(endpoints[2].get(&format!("{path}?r=one")).await).filter(|response| response.status == 200)
        })
        .await;
        assert_eq!((own.body.as_slice(), own.header("content-type")), (PICTURE, Some("image/png")), "{key}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn etags_and_ranges_follow_http_semantics() {
    let cluster = Cluster::new("http-conditions", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    one.put("/kv/digits?w=all", "0123456789").await.assert_status(201, "");
    let whole = one.get("/kv/digits").await;
    let etag = whole.assert_status(200, "").header("etag").unwrap().to_string();
    assert_eq!(whole.header("accept-ranges"), Some("bytes"));
    let get = async |headers: &[(&str, &str)]| other.request("GET", "/kv/digits", headers, None).await;

    let same = get(&[("If-None-Match", &etag)]).await;
    assert_eq!((same.assert_status(304, "").body.as_slice(), same.header("etag")), (&b""[..], Some(etag.as_str())));
    get(&[("If-None-Match", "*")]).await.assert_status(304, "");
    get(&[("If-None-Match", "\"other\"")]).await.assert_status(200, "");
    get(&[("If-Match", &etag)]).await.assert_status(200, "");
    get(&[("If-Match", "\"other\"")]).await.assert_status(412, "precondition-failed");

    let part = get(&[("Range", "bytes=2-4")]).await;
    assert_eq!((part.assert_status(206, "").body.as_slice(), part.header("content-range")), (&b"234"[..], Some("bytes 2-4/10")));
    assert_eq!(get(&[("Range", "bytes=-2")]).await.assert_status(206, "").body, b"89");
    assert_eq!(get(&[("Range", "bytes=8-99")]).await.assert_status(206, "").body, b"89");
    let beyond = get(&[("Range", "bytes=10-")]).await;
    assert_eq!(beyond.assert_status(416, "range-not-satisfiable").header("content-range"), Some("bytes */10"));
    assert_eq!(get(&[("Range", "bytes=0-1,3-4")]).await.assert_status(200, "").body, b"0123456789");
    assert_eq!(get(&[("Range", "bytes=0-1"), ("If-Range", &etag)]).await.assert_status(206, "").body, b"01");
    get(&[("Range", "bytes=0-1"), ("If-Range", "\"other\"")]).await.assert_status(200, "");

    // Rewriting the same bytes changes the ETag.
    one.put("/kv/digits?w=all", "0123456789").await.assert_status(201, "");
    get(&[("If-None-Match", &etag)]).await.assert_status(200, "");

    for method in ["PUT", "DELETE"] {
        let date = ("If-Unmodified-Since", "Wed, 21 Oct 2015 07:28:00 GMT");
        one.request(method, "/kv/digits", &[date], Some(b"x")).await.assert_status(501, "no-preconditions");
    }
    assert_eq!(get(&[]).await.assert_status(200, "").body, b"0123456789");
    cluster.check_events();
}

#[tokio::test]
async fn many_keys_are_listed_read_and_written_at_once() {
    let cluster = Cluster::new("http-batches", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    let mut entries: Vec<Value> = (0..200).map(|n| json!({"key": format!("n:{n:03}"), "json": {"n": n}})).collect();
    entries.push(json!({"key": {"base64": "/w=="}, "base64": "//4="}));
    entries.push(json!({"key": "text", "text": "hi", "ttl": 3600}));
    entries.push(json!({"key": "large", "text": "x".repeat((1 << 20) + 1)}));
    let put = one.send_json("POST", "/batch/put", &json!({"entries": entries}).to_string()).await.assert_status(200, "").json();
    let statuses: Vec<&Value> = put["results"].as_array().unwrap().iter().map(|result| &result["status"]).collect();
    assert_eq!(statuses.len(), 203);
    assert!(statuses[..202].iter().all(|status| **status == 201), "{put}");
    assert_eq!((statuses[202], &put["results"][202]["problem"]["type"]), (&json!(413), &json!("urn:henge:problem:too-large")));

    let request_body = json!({"keys": ["n:007", {"base64": "/w=="}, "text", "nobody"]}).to_string();
    let got = other.send_json("POST", "/batch/get?r=all", &request_body).await.assert_status(200, "").json();
    let results = got["results"].as_array().unwrap();
    let shown: Vec<(&Value, &Value, &Value)> = results.iter().map(|one| (&one["key"], &one["status"], &one["value"])).collect();
    assert_eq!(shown[0], (&json!("n:007"), &json!(200), &json!({"n": 7})));
    assert_eq!(shown[1], (&json!({"base64": "/w=="}), &json!(200), &json!({"base64": "//4="})));
    assert_eq!((shown[2], shown[3].1), ((&json!("text"), &json!(200), &json!({"text": "hi"})), &json!(404)));
    // A context from a batch get works in a batch put.
    let again = json!({"entries": [{"key": "text", "text": "ho", "context": results[2]["context"]}]}).to_string();
    assert_eq!(one.send_json("POST", "/batch/put", &again).await.json()["results"][0]["status"], 201);

    // Pagination.
    let (mut keys, mut next) = (Vec::new(), "/keys?prefix=n%3A&limit=64&r=all".to_string());
    loop {
        let page = other.get(&next).await.assert_status(200, "").json();
        keys.extend(page["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap().to_string()));
        match page["next"].as_str() {
            Some(url) if page["more"] == true => next = url.to_string(),
            _ => break,
        }
    }
    assert_eq!(keys, (0..200).map(|n| format!("n:{n:03}")).collect::<Vec<_>>());
    assert_eq!(one.get("/keys?prefix=%FF").await.json()["keys"], json!([{"base64": "/w=="}]));

    let twice = json!({"entries": [{"key": "a", "text": "1"}, {"key": "a", "text": "2"}]}).to_string();
    for (path, body, status) in [
        ("/batch/put", twice.as_str(), 400),
        ("/batch/put", r#"{"entries":[]}"#, 400),
        ("/batch/put", r#"{"entries":[{"key":"ok","text":"1"},{"key":"","text":"2"}]}"#, 400),
        ("/batch/get", r#"{"keys":[1]}"#, 400),
        ("/batch/get", r#"{"keys":["a"],"more":1}"#, 400),
        ("/batch/get", "", 400),
        ("/batch/get", &json!({"keys": vec!["a"; 1_001]}).to_string(), 413),
    ] {
        one.send_json("POST", path, body).await.assert_status(status, if status == 413 { "too-large" } else { "" });
    }
    one.get("/kv/ok").await.assert_status(404, "not-found");
    // A cross-origin page can POST text/plain without a preflight, so it must not be accepted as a batch.
    one.request("POST", "/batch/put", &[("Content-Type", "text/plain")], Some(b"{}")).await.assert_status(415, "unsupported-type");
    cluster.check_events();
}

#[tokio::test]
async fn status_metrics_and_dashboard_endpoints_respond() {
    let cluster = Cluster::new("http-insight", 3).serving(&[Frontend::Http]).form().await;
    let one = cluster.peers[0].http();
    one.put("/kv/a/b", "1").await.assert_status(201, "");
    let status = one.get("/status").await.assert_status(200, "").json();
    assert_eq!((&status["name"], status["links"].as_array().map(Vec::len)), (&json!("peer-1"), Some(2)));
    let membership = one.get("/cluster").await.assert_status(200, "").json();
    assert_eq!(membership["members"].as_array().map(Vec::len), Some(3));
    assert_eq!([status.get("ring_change"), membership.get("ring_change")], [Some(&serde_json::Value::Null); 2]);
    let ring = one.get("/ring").await.assert_status(200, "").json();
    assert_eq!((ring["members"].as_array().map(Vec::len), ring["owners"].as_array().map(Vec::len)), (Some(3), Some(256)));
    let why = one.get("/why/a/b").await.assert_status(200, "").json();
    assert_eq!((&why["key"], &why["versions"][0]["kind"]), (&json!("a/b"), &json!("bytes")));
    assert_eq!(one.get("/healthz").await.assert_status(200, "").body, b"ok\n");
    assert_eq!(one.get("/readyz").await.assert_status(200, "").body, b"ready\n");
    let metrics = one.get("/metrics").await.assert_status(200, "").text();
    let why_metric = |name: &str| {
        let is_match = |line: &&str| line.starts_with(name) && line.contains("kind=\"why\",door=\"http\"");
        metrics.lines().find(is_match).and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
    };
    let seconds = why_metric("henge_request_seconds_sum");
    assert!(seconds.is_some_and(|seconds| seconds > 0.0), "{metrics}");
    assert_eq!(why_metric("henge_quorum_wait_seconds_sum"), seconds, "no read waits for this peer's own disk");
    let openapi = one.get("/openapi.json").await.assert_status(200, "").json();
    assert_eq!(openapi["openapi"], "3.1.0");

    // The console's policy allows only its own files. tests/console/ has the tests that need a browser.
    let page = one.get("/").await;
    let policy = page.assert_status(200, "").header("content-security-policy").unwrap();
    assert_contains(policy, &["default-src 'none'", "script-src 'self';", "style-src 'self';", "trusted-types 'none'"]);
    for file in std::fs::read_dir("src/gateway/http/console/assets").unwrap().map(Result::unwrap) {
        let name = file.file_name().into_string().unwrap();
        let served = one.get(&if name == "index.html" { "/".to_string() } else { format!("/console/{name}") }).await;
        assert!(served.body == std::fs::read(file.path()).unwrap(), "{name} is not served");
    }
    one.get("/console/mod.rs").await.assert_status(404, "no-such-place");
    cluster.check_events();
}

#[tokio::test]
async fn malformed_requests_are_rejected_without_affecting_other_clients() {
    let cluster = Cluster::new("http-refusals", 3).serving(&[Frontend::Http]).form().await;
    let one = cluster.peers[0].http();
    for (method, path, status, kind) in [
        ("GET", "/kv/", 400, "bad-key"),
        ("GET", "/kv/%zz", 400, "bad-key"),
        ("GET", "/kv/%", 400, "bad-key"),
        ("GET", &format!("/kv/{}", "k".repeat(4_097)), 400, "bad-key"),
        ("GET", "/doc/a//b", 400, "bad-path"),
        ("GET", "/doc/a/%ff", 400, "bad-path"),
        ("GET", "/kv/a?w=1", 400, "bad-query"),
        ("GET", "/kv/a?r=8", 400, "bad-query"),
        ("GET", "/kv/a?r=4", 400, "bad-request"),
        ("GET", "/kv/a?r=1&r=1", 400, "bad-query"),
        ("GET", "/kv/a?lww=maybe", 400, "bad-query"),
        ("GET", "/keys?limit=0", 400, "bad-query"),
        ("GET", "/keys?limit=1001", 400, "bad-query"),
        ("GET", "/healthz?x", 400, "bad-query"),
        ("GET", "/why/a?path=a..b", 400, "bad-query"),
        ("PUT", "/kv/a?ttl=0", 400, "bad-query"),
        ("PUT", "/kv/a", 411, "length-required"),
        ("GET", "/nowhere", 404, "no-such-place"),
        ("GET", "/kv", 404, "no-such-place"),
        ("POST", "/kv/a", 405, "method-not-allowed"),
        ("PATCH", "/kv/a", 400, "bad-query"),
        ("PUT", "/status", 405, "method-not-allowed"),
        ("BREW", "/kv/a", 405, "method-not-allowed"),
    ] {
        one.request(method, path, &[], None).await.assert_status(status, kind);
    }
    assert_eq!(one.request("POST", "/kv/a", &[], None).await.header("allow"), Some("GET,HEAD,PUT,PATCH,DELETE"));
    let options = one.request("OPTIONS", "/doc/a", &[("Origin", "http://elsewhere.example")], None).await;
    assert_eq!(options.assert_status(204, "").header("allow"), Some("GET,HEAD,PUT,PATCH,POST,DELETE"));
    assert!(options.headers.iter().all(|(name, _)| !name.starts_with("access-control")));
    one.request("PUT", "/kv/a", &[("Content-Range", "bytes 0-1/3")], Some(b"ab")).await.assert_status(400, "bad-header");

    // DNS rebinding.
    one.request("GET", "/kv/a", &[("Host", "evil.example")], None).await.assert_status(421, "misdirected");
    let no_host = one.raw(b"GET /kv/a HTTP/1.1\r\nConnection: close\r\n\r\n").await;
    Response::take(&mut no_host.as_slice()).unwrap().assert_status(400, "bad-header");

    // An oversized body is rejected from its declared length, or while it is read if chunked.
    let huge = Request::new("PUT /kv/a").header("Content-Length", "9999999999999");
    one.send_unchanged(huge).await.assert_status(413, "too-large");
    let document = Request::new("PUT /doc/a").headers(&[JSON]);
    assert_eq!(one.send_unchanged(document.clone().body(vec![b'x'; 3_000_000])).await.status, 413);
    let chunk = vec![b'x'; 0x10000];
    assert_eq!(one.send_unchanged(document.chunked(&[&chunk[..]; 40], &[])).await.status, 413);
    assert_eq!(one.send(Request::new("PUT /kv/a").chunked(&[b"hello"], &[])).await.status, 201);
    assert_eq!(one.get("/kv/a").await.body, b"hello");

    // Malformed and oversized headers.
    let first = |received: &[u8]| Response::take(&mut &received[..]).map(|response| response.status);
    let head = |rest: &str| format!("PUT /kv/a HTTP/1.1\r\nHost: localhost\r\n{rest}\r\n\r\n");
    for wrong in [
        "Content-Length: -1",
        "Content-Length: x",
        "Content-Length: 1\r\nContent-Length: 2",
        "Transfer-Encoding: gzip",
        "Bad Name: x",
    ] {
        assert_eq!(first(&one.raw(head(wrong).as_bytes()).await), Some(400), "{wrong}");
    }
    let sent = head(&format!("X: {}", "x".repeat(200_000)));
    assert!(matches!(first(&one.raw(sent.as_bytes()).await), Some(431)));

    // HTTP/1.0 is served, and the connection closes after one response.
    let old = one.raw(b"PUT /kv/old HTTP/1.0\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx").await;
    assert_eq!(first(&old), Some(201));
    let old = one.raw(b"GET /kv/old HTTP/1.0\r\nHost: localhost\r\n\r\n").await;
    assert_eq!(Response::take(&mut old.as_slice()).unwrap().assert_status(200, "").body, b"x");

    // Input that is not HTTP/1.
    let mut rng_state = 1u64;
    let garbage: Vec<u8> = std::iter::repeat_with(|| {
        rng_state = rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (rng_state >> 56) as u8
    })
    .take(20_000)
    .collect();
    for sent in [
        &b"GET /kv/a\r\n\r\n"[..],
        b"GET /kv/a HTTP/0.9\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\x16\x03\x01\x02\x00",
        &garbage,
    ] {
        let mut socket = TcpStream::connect(&one.0).await.unwrap();
        let _ = socket.write_all(sent).await;
        let _ = socket.shutdown().await;
        let mut received = Vec::new();
        let _ = timeout(TIMEOUT, socket.read_to_end(&mut received)).await.expect("the peer closes the connection");
        assert!(received.is_empty() || first(&received) == Some(400), "{}", String::from_utf8_lossy(&received));
    }
    for odd in ["CONNECT localhost:1", "OPTIONS *"] {
        assert!(one.send(Request::new(odd)).await.status < 500, "{odd}");
    }

    // Abandoned and stalled partial requests do not block other clients.
    for half in ["GET /kv/a HT", &head("Content-Length: 10"), &(head("Content-Length: 10") + "half")] {
        let mut socket = TcpStream::connect(&one.0).await.unwrap();
        socket.write_all(half.as_bytes()).await.unwrap();
        drop(socket);
    }
    let mut unfinished = TcpStream::connect(&one.0).await.unwrap();
    unfinished.write_all(b"GET /kv/a HTTP/1.1\r\nHost: loc").await.unwrap();
    assert_eq!(one.get("/kv/a").await.assert_status(200, "").body, b"hello");
    unfinished.write_all(b"alhost\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut received = Vec::new();
    unfinished.read_to_end(&mut received).await.unwrap();
    assert_eq!(first(&received), Some(200));
    cluster.check_events();
}

#[tokio::test]
async fn pipelining_and_expect_continue_work() {
    let cluster = Cluster::new("http-pipelines", 3).serving(&[Frontend::Http]).form().await;
    let one = cluster.peers[0].http();
    let mut sent = Vec::new();
    for n in 0..20 {
        sent.extend(Request::new("PUT /kv/p").body(format!("{n:02}")).encode());
        sent.extend(Request::new("GET /kv/p").encode());
    }
    sent.extend(Request::new("GET /kv/p").header("Connection", "close").encode());
    let received = one.raw(&sent).await;
    let mut rest = received.as_slice();
    let responses: Vec<Response> = std::iter::from_fn(|| Response::take(&mut rest)).collect();
    assert_eq!(responses.len(), 41);
    for (n, [put, get]) in responses.as_chunks().0.iter().enumerate() {
        assert_eq!((put.status, get.body.as_slice()), (201, format!("{n:02}").as_bytes()));
    }

    let announce = |line: &str, length: u64| Request::new(line).header("Content-Length", length).header("Expect", "100-continue");
    let mut socket = TcpStream::connect(&one.0).await.unwrap();
    socket.write_all(&announce("PUT /kv/e", 5).header("Connection", "close").encode()).await.unwrap();
    let mut interim = [0; 25];
    timeout(TIMEOUT, socket.read_exact(&mut interim)).await.unwrap().unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    socket.write_all(b"hello").await.unwrap();
    let mut received = Vec::new();
    socket.read_to_end(&mut received).await.unwrap();
    assert_eq!(Response::take(&mut received.as_slice()).unwrap().status, 201);
    // A rejected request gets no 100 Continue.
    assert_eq!(one.send(announce("PUT /kv/e", 5_000_000_000_000)).await.status, 413);

    // A response without a 100 Continue before it is the last of its connection.
    for (path, length, status) in [("/kv/e", 0, 201), ("/nowhere", 5, 404)] {
        let response = one.send_unchanged(announce(&format!("PUT {path}"), length)).await;
        assert_eq!((response.status, response.header("connection")), (status, Some("close")));
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_configured_token_is_required_except_on_public_endpoints() {
    let folder = Folder::new("http-token-file");
    let file = folder.path().join("token");
    std::fs::write(&file, "correct-horse-battery\n").unwrap();
    let cluster = Cluster::new("http-token", 3)
        .serving(&[Frontend::Http])
        .flags(&["--insecure", "--client-token-file", &file.display().to_string()])
        .form()
        .await;
    let one = cluster.peers[0].http();
    let with = |token: &str| format!("Bearer {token}");
    for (method, path) in [
        ("GET", "/kv/a"),
        ("PUT", "/kv/a"),
        ("GET", "/status"),
        ("GET", "/cluster"),
        ("GET", "/overview"),
        ("GET", "/activity"),
        ("GET", "/metrics"),
        ("GET", "/openapi.json"),
        ("GET", "/nowhere"),
        ("GET", "/keys"),
    ] {
        for headers in
            [vec![], vec![("Authorization", with("wrong-horse-battery"))], vec![("Authorization", "Basic x".to_string())]]
        {
            let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let refused = one.request(method, path, &headers, None).await;
            assert_eq!(refused.assert_status(401, "unauthorized").header("www-authenticate"), Some("Bearer realm=\"henge\""));
        }
    }
    let right = with("correct-horse-battery");
    one.request("PUT", "/kv/a", &[("Authorization", &right)], Some(b"x")).await.assert_status(201, "");
    one.request("GET", "/kv/a", &[("authorization", &right)], None).await.assert_status(200, "");
    for open in ["/healthz", "/readyz", "/", "/console/main.js"] {
        one.get(open).await.assert_status(200, "");
    }
    cluster.check_events();
}

#[tokio::test]
async fn shutdown_completes_in_flight_requests() {
    let mut cluster = Cluster::new("http-stop", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let endpoint = endpoints[0].clone();
    endpoint.put("/kv/s0", "x").await.assert_status(201, "");
    let (progress_tx, mut progress_rx) = tokio::sync::mpsc::unbounded_channel();
    let mut writers = JoinSet::new();
    for writer in 0..16 {
        let (endpoint, progress_tx) = (endpoint.clone(), progress_tx.clone());
        writers.spawn(async move {
            let mut written = 0;
            // Write until the listener closes.
            while let Ok(mut socket) = TcpStream::connect(&endpoint.0).await {
                let sent = Request::new(&format!("PUT /kv/s{writer}")).header("Connection", "close").body("x").encode();
                let mut received = Vec::new();
                if socket.write_all(&sent).await.is_err() || socket.read_to_end(&mut received).await.is_err() {
                    break;
                }
                if received.is_empty() {
                    break;
                }
                let response = Response::take(&mut received.as_slice()).expect("a complete response");
                assert!([201, 503, 504].contains(&response.status), "{response:?}");
                written += usize::from(response.status == 201);
                let _ = progress_tx.send(());
            }
            written
        });
    }
    for _ in 0..50 {
        timeout(TIMEOUT, progress_rx.recv()).await.expect("a write before the timeout").expect("a writer is running");
    }
    cluster.peers[0].signal(Signal::TERM);
    assert!(cluster.peers[0].wait().await.success());
    let written: usize = timeout(TIMEOUT, writers.join_all()).await.expect("the listener closes").iter().sum();
    assert!(written >= 50);
    cluster.check_events();
}

#[tokio::test]
async fn requests_and_readiness_fail_without_a_majority() {
    let mut cluster = Cluster::new("http-majority", 3).serving(&[Frontend::Http]).form().await;
    let one = cluster.peers[0].http();
    one.put("/kv/a?w=all", "x").await.assert_status(201, "");
    one.get("/readyz").await.assert_status(200, "");
    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    for (method, body) in [("GET", None), ("PUT", Some(&b"y"[..])), ("DELETE", None)] {
        let refused = one.request(method, "/kv/a?deadline=1000", &[], body).await;
        // A write that began before the failures were detected may have an unknown outcome.
        if refused.status != 504 {
            let retry: u32 = refused
                .assert_status(503, "unavailable")
                .header("retry-after")
                .expect("a Retry-After header")
                .parse()
                .expect("seconds");
            assert!(retry >= 1);
        }
    }
    assert_eq!(one.get("/kv/a?r=one").await.assert_status(200, "").header("content-type"), Some("application/octet-stream"));
    one.get("/healthz").await.assert_status(200, "");
    until("readiness to fail", async || (one.get("/readyz").await.status == 503).then_some(())).await;
    let why = one.get("/readyz").await.assert_status(503, "not-ready").json();
    assert_contains(why["detail"].as_str().unwrap(), &["256 partitions", "no majority"]);
    let ready = cluster.peers[0].status().await.expect("the peer responds");
    assert_eq!(ready.gossip.others.len(), 2);
}

#[tokio::test]
async fn a_large_document_that_two_clients_patch_at_once_loses_nothing() {
    let cluster = Cluster::new("http-large", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let fields: serde_json::Map<String, Value> = (0..1_000).map(|n| (format!("f{n:04}"), json!(0))).collect();
    endpoints[0].send_json("PUT", "/doc/large?w=all", &Value::from(fields).to_string()).await.assert_status(201, "");
    let mut clients = JoinSet::new();
    for (client_index, endpoint) in endpoints[..2].iter().cloned().enumerate() {
        clients.spawn(async move {
            for n in (client_index..1_000).step_by(50) {
                let patch = format!(r#"{{"f{n:04}":{},"last-{client_index}":{n}}}"#, client_index + 1);
                endpoint.send_json("PATCH", "/doc/large", &patch).await.assert_status(204, "");
            }
        });
    }
    timeout(TIMEOUT, clients.join_all()).await.expect("both are done");
    let both = endpoints[2].get("/doc/large").await.assert_status(200, "").json();
    assert_eq!(both.as_object().map(serde_json::Map::len), Some(1_002));
    for n in 0..1_000 {
        let expected = match n % 50 {
            0 => 1,
            1 => 2,
            _ => 0,
        };
        assert_eq!(both[format!("f{n:04}")], expected, "field {n}");
    }
    cluster.check_events();
}

/// schemathesis sends thousands of requests.
const SCHEMATHESIS_TIMEOUT: Duration = Duration::from_secs(600);

#[tokio::test]
async fn the_server_conforms_to_its_openapi_document() {
    if !tools::available("schemathesis", &["--version"]) {
        return;
    }
    let cluster = Cluster::new("http-openapi", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    // Some generated requests have deadlines that cannot be met.
    let settings = r#"
[checks.not_a_server_error]
expected-statuses = ["2xx", "3xx", "4xx", "503", "504"]
[checks.negative_data_rejection]
expected-statuses = ["400", "401", "404", "405", "409", "411", "412", "413", "415", "416", "503", "504"]
"#;
    std::fs::write(cluster.folder.path().join("schemathesis.toml"), settings).expect("a file can be written");
    let url = format!("http://{}/openapi.json", endpoints[0].0);
    let checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance,\
                  response_schema_conformance,negative_data_rejection,unsupported_method";
    let mut command = tokio::process::Command::new("schemathesis");
    command.args(["run", &url, "--checks", checks, "--generation-deterministic", "--max-examples", "5"]);
    command.args([
        "--phases",
        "examples,coverage,fuzzing",
        "--request-timeout",
        "60",
        "--suppress-health-check",
        "all",
        "--no-color",
    ]);
    let running = command.current_dir(cluster.folder.path()).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(SCHEMATHESIS_TIMEOUT, running).await.expect("schemathesis finishes").expect("schemathesis starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    // It must have tested every operation except /openapi.json.
    let paths = endpoints[0].get("/openapi.json").await.json()["paths"].clone();
    let members = paths.as_object().expect("paths").values().flat_map(|path| path.as_object().expect("operations").keys());
    let operations = members.filter(|member| *member != "parameters").count() - 1;
    assert_contains(&stdout, &[&format!("{operations} selected / {operations} total"), &format!("Tested: {operations}")]);
    cluster.check_events();
}

/// The commands in all `console` blocks, each with its expected output.
fn steps(page: &str) -> Vec<(String, String)> {
    let mut steps: Vec<(String, String)> = Vec::new();
    let mut is_console = false;
    for line in page.lines() {
        match line {
            "```console" => is_console = true,
            "```" => is_console = false,
            _ if !is_console => {}
            _ => match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push((command.to_string(), String::new())),
                (None, Some(step)) => step.1 += &format!("{line}\n"),
                (None, None) => panic!("output before the first command: {line}"),
            },
        }
    }
    steps
}

/// Normalises nondeterministic output: contexts, ETags, dates and sibling order.
fn normalize(text: &str) -> String {
    if text.contains(r#""conflicts":[{"#) {
        let mut parts: Vec<&str> = text.trim_end().split(['{', '}']).collect();
        parts.sort_unstable();
        return parts.join("\n");
    }
    let is_random = |word: &str| word.len() >= 24 && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let lines = text.lines().filter(|line| !line.to_lowercase().starts_with("date: ")).map(|line| {
        let words = line.trim_end().split_inclusive(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
        words.map(|word| {
            let (bare, end) = match word.char_indices().last() {
                Some((at, letter)) if !letter.is_ascii_alphanumeric() && !"-_".contains(letter) => word.split_at(at),
                _ => (word, ""),
            };
            if is_random(bare) { format!("#{end}") } else { word.to_string() }
        })
    });
    lines.map(|words| words.collect::<String>() + "\n").collect()
}

#[tokio::test]
async fn http_doc_examples_print_the_documented_output() {
    check_page("http-page", include_str!("../docs/use/http.md"), 20).await;
}

#[tokio::test]
async fn modelling_doc_examples_print_the_documented_output() {
    check_page("modelling-page", include_str!("../docs/use/modelling.md"), 10).await;
}

/// Runs the commands of a page against a new `henge up`, and compares their output with the page.
async fn check_page(name: &str, page: &str, commands_min: usize) {
    if !["curl", "jq"].iter().all(|tool| tools::available(tool, &["--version"])) {
        return;
    }
    let folder = Folder::new(name);
    let base_port = free_base_port(5);
    let data = folder.path().join("henge-data").display().to_string();
    let up = Process::start(folder.path(), "up", &["up", "--base-port", &base_port.to_string(), "--dir", &data].map(String::from));
    until("the cluster", async || up.stdout().contains("The cluster is formed").then_some(())).await;

    const SEPARATOR: &str = "=== end of output ===";
    let steps = steps(page);
    assert!(steps.len() >= commands_min, "found only {} commands", steps.len());
    let mut script = "exec 2>&1\ncurl() {\n".to_string();
    for peer in 1..=5 {
        script += &format!("set -- \"${{@//localhost:{}/localhost:{}}}\"\n", 7_500 + peer, base_port + 100 + peer);
    }
    script += "command curl \"$@\"\n}\n";
    for (command, _) in &steps {
        script += &format!("{command}\necho '{SEPARATOR}'\n");
    }
    let output = run(Command::new("bash").args(["-c", &script]).current_dir(folder.path())).await.stdout;
    let separator = format!("{SEPARATOR}\n");
    let responses: Vec<&str> = output.split(separator.as_str()).collect();
    assert_eq!(responses.len(), steps.len() + 1, "not every command ran: {output}");
    for ((command, documented), output) in steps.iter().zip(responses) {
        assert_eq!(normalize(output).trim_end(), normalize(documented).trim_end(), "$ {command}");
    }
}

#[test]
fn only_nondeterministic_output_is_masked() {
    let etag = "etag: \"0123456789abcdef0123456789abcdef\"";
    assert_eq!(normalize(&format!("HTTP/1.1 200 OK\r\n{etag}\r\nDate: now\r\n")), "HTTP/1.1 200 OK\netag: \"#\"\n");
    assert_eq!(normalize(r#"{"context":"AAECAAECAAECAAECAAECAAEC","n":1}"#), "{\"context\":\"#\",\"n\":1}\n");
    assert_ne!(normalize("etag: \"x\""), normalize("etag: \"y\""));
    let siblings = |one: &str, other: &str| format!(r#"{{"conflicts":[{{"values":[{{"text":"{one}"}},{{"text":"{other}"}}]}}]}}"#);
    assert_eq!(normalize(&siblings("a", "b")), normalize(&siblings("b", "a")));
    assert_ne!(normalize(&siblings("a", "b")), normalize(&siblings("a", "c")));
}
