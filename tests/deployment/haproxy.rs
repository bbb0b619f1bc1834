//! The readiness of each port, and the shipped HAProxy file that checks it.

use crate::harness::process::PROGRAM;
use crate::harness::{Cluster, Frontend, assert_contains, machine, pytest, tools, until};

#[tokio::test]
async fn a_port_is_ready_only_if_the_peer_opens_it_and_reaches_its_quorums() {
    let cluster = Cluster::new("ready-ports", 2).serving(&[Frontend::Http, Frontend::Resp]);
    let mut cluster = cluster.flags(&["--resp-r", "1", "--resp-w", "1"]).form_with(&["--replicas", "2"]).await;
    let http = cluster.peers[0].http();

    until("the HTTP port is ready", async || (http.get("/readyz/http").await.status == 200).then_some(())).await;
    assert_contains(&http.get("/readyz/serial").await.assert_status(503, "not-ready").text(), &["without --resp-serial"]);
    assert_contains(&http.get("/readyz/s3").await.assert_status(503, "not-ready").text(), &["without --s3"]);
    assert_eq!(http.get("/readyz/redis").await.status, 404);

    cluster.peers[1].kill().await;
    until("the HTTP port is not ready", async || (http.get("/readyz/http").await.status == 503).then_some(())).await;
    http.get("/readyz/sharded").await.assert_status(200, "");
}

#[tokio::test]
async fn clients_behind_haproxy_outlast_failed_peers() {
    let namespaces = [&pytest::NAMESPACES[..], &["--map-root-user"]].concat();
    if !tools::available("unshare", &[&namespaces[..], &["ip", "rule"]].concat())
        || !tools::available("haproxy", &["-v"])
        || !["setpriv", "ss"].iter().all(|program| tools::available(program, &["--version"]))
        || !tools::available("python3", &["-c", "import pytest"])
    {
        return;
    }

    // A peer steps back only if it lags far more than the others, which a crowded machine hides.
    machine::reserve_a_core();
    let mut python = pytest::isolated_python(&namespaces);
    python.env("HENGE", PROGRAM);
    pytest::run("deploy-haproxy", python, &["tests/deployment/test_haproxy.py"]).await;
}
