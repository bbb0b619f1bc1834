//! The web console in headless Chromium, against real peers. The tests are in `console/`, written for pytest and Playwright.

use crate::harness::process::{PROGRAM, command};
use crate::harness::{free_ports, pytest, tools};

/// The ports that `console/conftest.py` may use.
const PORTS: u16 = 30;

#[tokio::test]
async fn the_console_works_in_a_browser() {
    if !tools::available("chromium", &["--version"]) || !tools::available("python3", &["-c", "import playwright, pytest, redis"]) {
        return;
    }

    let first_port = free_ports(PORTS).to_string();
    pytest::run("console", command("python3"), &["-x", "tests/console", "--henge", PROGRAM, "--first-port", &first_port]).await;
}
