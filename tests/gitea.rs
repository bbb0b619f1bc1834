//! A whole application behind the shipped HAProxy file, as docs/use/gitea.md sets it up. The test is in `gitea/`, for pytest.

use crate::harness::process::{PROGRAM, command, run};
use crate::harness::tools;
use std::process::Stdio;
use std::time::Duration;

/// Each wait has its own, shorter timeout.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Where `.ci/install` puts Gitea.
const GITEA: &str = "target/gitea/bin/gitea";
/// Commands that succeed if the test has what it needs.
const TOOLS: [(&str, &[&str]); 4] = [
    (GITEA, &["--version"]),
    ("git", &["--version"]),
    ("haproxy", &["-v"]),
    ("python3", &["-c", "import pytest, redis, requests"]),
];

#[tokio::test]
async fn gitea_survives_a_killed_peer() {
    // In these namespaces Gitea can reach only loopback, and no process outlives the test.
    let mut namespaces = vec!["--net", "--pid", "--fork", "--mount-proc", "--kill-child"];
    // Root stays out of a user namespace, where it could not start Gitea as another user.
    if run(command("id").arg("-u")).await.stdout.trim() != "0" {
        namespaces.extend(["--map-current-user", "--keep-caps"]);
    }
    if !TOOLS.iter().all(|(program, arguments)| tools::available(program, arguments))
        || !tools::available("unshare", &[&namespaces[..], &["ip", "link", "set", "lo", "up"]].concat())
    {
        return;
    }

    let mut pytest = tokio::process::Command::from(command("unshare"));
    pytest.args(namespaces).env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1").env("no_proxy", "*");
    pytest.args(["python3", "-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "tests/gitea"]);
    pytest.args(["--henge", PROGRAM, "--gitea", GITEA]);
    let running = pytest.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, running).await.expect("pytest finishes").expect("pytest starts");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}
