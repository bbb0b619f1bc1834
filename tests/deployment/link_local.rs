//! Clients whose addresses belong to one network interface.

use crate::harness::process::PROGRAM;
use crate::harness::{pytest, tools};

#[tokio::test]
async fn a_worker_with_a_link_local_address_keeps_its_finished_job() {
    let namespaces = [&pytest::NAMESPACES[..], &["--map-root-user"]].concat();
    if !tools::available("unshare", &[&namespaces[..], &["ip", "address", "add", "fe80::1/64", "dev", "lo"]].concat())
        || !tools::available("python3", &["-c", "import pytest"])
    {
        return;
    }

    let mut python = pytest::isolated_python(&namespaces);
    python.env("HENGE", PROGRAM);
    pytest::run("deploy-link-local", python, &["tests/deployment/test_link_local.py"]).await;
}
