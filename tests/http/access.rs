//! Readiness, and the checks that precede every route: host, token and cross-site isolation.

use crate::harness::http::JSON;
use crate::harness::{Cluster, Folder, Frontend, until};

#[tokio::test]
async fn a_peer_is_ready_only_while_it_reaches_quorums() {
    let mut cluster = Cluster::new("http-ready", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    cluster.peers[0].start().await;
    endpoint.get("/readyz").await.assert_status(503, "not-ready");
    endpoint.get("/readyz?r=1").await.assert_status(200, "");
    endpoint.get("/healthz").await.assert_status(200, "");

    cluster.peers[1].start().await;
    until("readiness", async || (endpoint.get("/readyz").await.status == 200).then_some(())).await;
    endpoint.get("/readyz?r=all").await.assert_status(503, "not-ready");
    endpoint.put("/kv/a", "1").await.assert_status(201, "");

    cluster.peers[1].kill().await;
    cluster.linked().await;
    endpoint.get("/readyz").await.assert_status(503, "not-ready");
    cluster.check_events();
}

#[tokio::test]
async fn nothing_happens_without_the_token_and_an_allowed_host() {
    let folder = Folder::new("http-access-token");
    let file = folder.path().join("token");
    std::fs::write(&file, "correct-horse-battery").unwrap();
    let arguments = ["--insecure", "--client-token-file", file.to_str().unwrap(), "--http-allowed-hosts", "db.example"];
    let cluster = Cluster::new("http-access", 3).serving(&[Frontend::Http]).flags(&arguments).form().await;
    let endpoints = cluster.endpoints();
    let (endpoint, token) = (&endpoints[0], ("Authorization", "Bearer correct-horse-battery"));
    endpoint.request("PUT", "/doc/a", &[token, JSON, ("Host", "DB.example:443")], Some(b"1")).await.assert_status(201, "");

    let body = br#"{"entries":[{"key":"a","json":2}]}"#;
    for path in ["/kv/a", "/doc/a", "/batch/put", "/batch/get", "/why/a", "/ring", "/healthz/../kv/a", "//kv/a"] {
        for method in ["GET", "PUT", "PATCH", "POST", "DELETE", "OPTIONS"] {
            // The first response is not 100: the body is never requested.
            endpoint
                .request(method, path, &[JSON, ("Expect", "100-continue")], Some(body))
                .await
                .assert_status(401, "unauthorized");
            endpoint
                .request(method, path, &[JSON, token, ("Host", "other.example")], Some(body))
                .await
                .assert_status(421, "misdirected");
        }
    }
    assert_eq!(endpoint.request("GET", "/doc/a", &[token], None).await.assert_status(200, "").body, b"1");
    cluster.check_events();
}

#[tokio::test]
async fn pages_of_other_sites_can_neither_write_nor_detect_keys() {
    let cluster = Cluster::new("http-cross-site", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    // The content types that a browser sends without a preflight request.
    let body = br#"{"entries":[{"key":"missing","json":1}]}"#;
    endpoint.request("POST", "/batch/put", &[], Some(body)).await.assert_status(415, "unsupported-type");
    for content_type in ["text/plain; application/json", "multipart/form-data", "application/x-www-form-urlencoded"] {
        endpoint
            .request("POST", "/batch/put", &[("Content-Type", content_type)], Some(body))
            .await
            .assert_status(415, "unsupported-type");
    }
    endpoint.put("/kv/present", "1").await.assert_status(201, "");
    for (path, status) in [("/kv/present", 200), ("/kv/missing", 404), ("/doc/present", 409), ("/keys", 200), ("/metrics", 200)] {
        assert_eq!(
            endpoint.get(path).await.assert_status(status, "").header("cross-origin-resource-policy"),
            Some("same-origin"),
            "{path}"
        );
    }
    cluster.check_events();
}
