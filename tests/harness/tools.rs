//! External tools that some tests need, and the report of a skipped test. `.ci/run` installs all the tools.

use std::io::Write;
use std::process::{Command, Stdio};

/// Returns true if `program arguments...` succeeds. Otherwise calls [`skip`] and returns false.
pub fn available(program: &str, arguments: &[&str]) -> bool {
    let works = Command::new(program).args(arguments).stdin(Stdio::null()).output().is_ok_and(|output| output.status.success());
    if !works {
        skip(&format!("`{program} {}` does not work on this machine", arguments.join(" ")));
    }
    works
}

/// Reports that the current test is skipped.
///
/// # Panics
/// If the variable `CI` is set: there, a skipped test is a failure.
pub fn skip(reason: &str) {
    assert!(std::env::var_os("CI").is_none(), "a test cannot be skipped in CI: {reason}");
    report_skip(reason);
}

/// Reports that the machine was too slow for a check to decide anything. CI allows this, since it cannot control its load.
#[allow(dead_code, reason = "the simulator's tests include this file too")]
pub fn skip_as_too_slow(reason: &str) {
    report_skip(&format!("the machine is too slow: {reason}"));
}

/// Reports that a part of the test needs a right that this process lacks. CI allows this, since its runners differ in their rights.
#[allow(dead_code, reason = "the simulator's tests include this file too")]
pub fn skip_as_forbidden(part: &str) {
    report_skip(&format!("for lack of rights, {part}"));
}

fn report_skip(reason: &str) {
    // The test runner would capture `eprintln!`.
    let _ = writeln!(std::io::stderr(), "SKIPPED {}: {reason}", std::thread::current().name().unwrap_or("a test"));
}
