//! Readiness, and the checks that precede every route: host, token and cross-site isolation.

use super::{JSON, three, three_with};
use crate::harness::{Folder, until};

#[tokio::test]
async fn a_peer_is_ready_only_while_it_reaches_quorums() {
    let (mut cluster, sites) = three("http-ready").await;
    let site = &sites[0];
    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    cluster.peers[0].start().await;
    site.get("/readyz").await.is(503, "not-ready");
    site.get("/healthz").await.is(200, "");

    cluster.peers[1].start().await;
    until("readiness", async || (site.get("/readyz").await.status == 200).then_some(())).await;
    site.put("/kv/a", "1").await.is(201, "");

    cluster.peers[1].kill().await;
    cluster.linked().await;
    site.get("/readyz").await.is(503, "not-ready");
    cluster.check_events();
}

#[tokio::test]
async fn nothing_happens_without_the_token_and_an_allowed_host() {
    let folder = Folder::new("http-access-token");
    let file = folder.path().join("token");
    std::fs::write(&file, "correct-horse-battery").unwrap();
    let arguments = ["--client-token-file", file.to_str().unwrap(), "--http-allowed-hosts", "db.example"];
    let (cluster, sites) = three_with("http-access", &arguments).await;
    let (site, token) = (&sites[0], ("Authorization", "Bearer correct-horse-battery"));
    site.ask("PUT", "/doc/a", &[token, JSON, ("Host", "DB.example:443")], Some(b"1")).await.is(201, "");

    let body = br#"{"entries":[{"key":"a","json":2}]}"#;
    for path in ["/kv/a", "/doc/a", "/batch/put", "/batch/get", "/why/a", "/ring", "/healthz/../kv/a", "//kv/a"] {
        for method in ["GET", "PUT", "PATCH", "POST", "DELETE", "OPTIONS"] {
            // The first response is not 100: the body is never requested.
            site.ask(method, path, &[JSON, ("Expect", "100-continue")], Some(body)).await.is(401, "unauthorized");
            site.ask(method, path, &[JSON, token, ("Host", "other.example")], Some(body)).await.is(421, "misdirected");
        }
    }
    assert_eq!(site.ask("GET", "/doc/a", &[token], None).await.is(200, "").body, b"1");
    cluster.check_events();
}

#[tokio::test]
async fn pages_of_other_sites_can_neither_write_nor_detect_keys() {
    let (cluster, sites) = three("http-cross-site").await;
    let site = &sites[0];
    // The content types that a browser sends without a preflight request.
    let body = br#"{"entries":[{"key":"missing","json":1}]}"#;
    site.ask("POST", "/batch/put", &[], Some(body)).await.is(415, "unsupported-type");
    for content_type in ["text/plain; application/json", "multipart/form-data", "application/x-www-form-urlencoded"] {
        site.ask("POST", "/batch/put", &[("Content-Type", content_type)], Some(body)).await.is(415, "unsupported-type");
    }
    site.put("/kv/present", "1").await.is(201, "");
    for (path, status) in [("/kv/present", 200), ("/kv/missing", 404), ("/doc/present", 409), ("/keys", 200), ("/metrics", 200)] {
        assert_eq!(site.get(path).await.is(status, "").header("cross-origin-resource-policy"), Some("same-origin"), "{path}");
    }
    cluster.check_events();
}
