//! A whole application behind the shipped HAProxy file, as examples/gitea.md sets it up. The test is in `gitea/`, for pytest.

use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{pytest, tools};

/// Where `.ci/install` puts Gitea.
const GITEA: &str = "target/gitea/bin/gitea";
/// Commands that succeed if the test has what it needs.
const TOOLS: [(&str, &[&str]); 5] = [
    (GITEA, &["--version"]),
    ("git", &["--version"]),
    ("haproxy", &["-v"]),
    ("python3", &["-c", "import pytest, redis, requests"]),
    ("setpriv", &["--version"]),
];

#[tokio::test]
async fn gitea_survives_a_killed_peer() {
    let mut namespaces = pytest::NAMESPACES.to_vec();
    // Root stays out of a user namespace, where it could not start Gitea as another user.
    if run(command("id").arg("-u")).await.stdout.trim() != "0" {
        namespaces.extend(["--map-current-user", "--keep-caps"]);
    }
    if !TOOLS.iter().all(|(program, arguments)| tools::available(program, arguments))
        || !tools::available("unshare", &[&namespaces[..], &["ip", "link", "set", "lo", "up"]].concat())
    {
        return;
    }

    pytest::run("gitea", pytest::isolated_python(&namespaces), &["tests/gitea", "--henge", PROGRAM, "--gitea", GITEA]).await;
}
