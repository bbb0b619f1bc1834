//! External tools that some tests need. `.ci/run` installs them all.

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
    // The test runner would capture `eprintln!`.
    let _ = writeln!(std::io::stderr(), "SKIPPED {}: {reason}", std::thread::current().name().unwrap_or("a test"));
}
