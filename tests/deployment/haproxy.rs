//! The readiness of each port, and the shipped HAProxy file that checks it.

use crate::harness::process::{PROGRAM, command};
use crate::harness::{Cluster, Frontend, assert_contains, tools, until};
use std::process::Stdio;
use std::time::Duration;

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
    /// Each wait has its own, shorter timeout.
    const TIMEOUT: Duration = Duration::from_secs(900);

    let namespaces = ["--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"];
    if !tools::available("unshare", &[&namespaces[..], &["ip", "rule"]].concat())
        || !tools::available("haproxy", &["-v"])
        || !tools::available("python3", &["-c", "import pytest"])
    {
        return;
    }

    let mut pytest = tokio::process::Command::from(command("unshare"));
    pytest.args(namespaces).env("HENGE", PROGRAM).env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1");
    pytest.args(["python3", "-B", "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/deployment/test_haproxy.py"]);
    let running = pytest.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, running).await.expect("pytest finishes").expect("pytest starts");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}
