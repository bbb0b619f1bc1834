//! Runs the tests that are written for pytest.

use super::Folder;
use super::process::command;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The limit for a whole run. Reaching it loses pytest's report, so the shorter timeout of each wait should expire first.
const TIMEOUT: Duration = Duration::from_secs(1_800);

/// Options of `unshare` for namespaces that reach no outside address, and in which no process outlives the first.
pub const NAMESPACES: [&str; 5] = ["--net", "--pid", "--fork", "--mount-proc", "--kill-child"];

/// A command that starts Python under `unshare` with these options.
pub fn isolated_python(options: &[&str]) -> Command {
    let mut unshare = command("unshare");
    unshare.args(options).arg("python3").env("no_proxy", "*");
    unshare
}

/// Runs pytest with `python`, and with its temporary files in a [`Folder`] of this name.
///
/// # Panics
/// If a test fails. The message is pytest's report.
pub async fn run(name: &str, python: Command, arguments: &[&str]) {
    let folder = Folder::new(name);
    let mut pytest = tokio::process::Command::from(python);
    pytest.args(["-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]).args(arguments);
    pytest.arg("--basetemp").arg(folder.path().join("pytest"));
    pytest.env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1");

    let running = pytest.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, running).await.expect("pytest finishes").expect("pytest starts");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}
