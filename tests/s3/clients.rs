//! Stock S3 clients with their default settings, over HTTP and TLS. The tests are in `clients/`, written for pytest.

use crate::harness::process::{PROGRAM, command};
use crate::harness::{Folder, free_ports, tools};
use std::process::Stdio;
use std::time::Duration;

/// The ports that `clients/conftest.py` may use.
const PORTS: u16 = 307;
/// Each command has its own, shorter timeout.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Commands that succeed if the tests have what they need.
const TOOLS: [(&str, &[&str]); 9] = [
    ("python3", &["-c", "import boto3, deltalake, playwright, pyarrow, pytest, requests"]),
    ("aws", &["--version"]),
    ("chromium", &["--version"]),
    ("mcli", &["--version"]),
    ("nginx", &["-v"]),
    ("node", &["-e", "require.resolve('./target/node/node_modules/@aws-sdk/client-s3')"]),
    ("rclone", &["version"]),
    ("restic", &["version"]),
    ("setpriv", &["--version"]),
];

#[tokio::test]
async fn stock_clients_work() {
    if !TOOLS.iter().all(|(program, arguments)| tools::available(program, arguments)) {
        return;
    }
    let folder = Folder::new("s3-clients");
    let mut pytest = tokio::process::Command::from(command("python3"));
    pytest.args(["-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "tests/s3/clients"]);
    pytest.env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1");
    pytest.arg("--basetemp").arg(folder.path().join("pytest"));
    pytest.args(["--henge", PROGRAM, "--first-port", &free_ports(PORTS).to_string()]);
    let running = pytest.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, running).await.expect("pytest finishes").expect("pytest starts");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}
