//! Stock S3 clients with their default settings, over HTTP and TLS. The tests are in `clients/`, written for pytest.

use crate::harness::process::{PROGRAM, command};
use crate::harness::{free_ports, pytest, tools};

/// The ports that `clients/conftest.py` may use.
const PORTS: u16 = 307;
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

    let first_port = free_ports(PORTS).to_string();
    pytest::run("s3-clients", command("python3"), &["tests/s3/clients", "--henge", PROGRAM, "--first-port", &first_port]).await;
}
