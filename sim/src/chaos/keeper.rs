//! Namespace keeper processes, and a helper that runs a command to completion.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A process that holds a namespace open. It exits on drop or when the harness dies. The kernel destroys the namespace and its
/// contents when its last process exits.
pub(super) struct Keeper(Child);

impl Keeper {
    /// Creates a namespace with these `unshare` flags. `script` receives `argument` and must set up the namespace, print `ready`,
    /// and block until stdin closes.
    ///
    /// # Errors
    /// The spawn error, or the command's stderr.
    pub fn spawn(flags: &[&str], script: &str, argument: impl AsRef<OsStr>) -> Result<Keeper, String> {
        let child = Command::new("unshare")
            .args(flags)
            .args(["sh", "-c", script, "keeper"])
            .arg(argument)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Ctrl-C must not reach the keeper: the harness stops it after the peers.
            .process_group(0)
            .spawn()
            .map_err(|error| format!("cannot start unshare: {error}"))?;
        let mut keeper = Keeper(child);
        let mut first_line = String::new();
        let read = keeper.0.stdout.take().map(|out| BufReader::new(out).read_line(&mut first_line));
        match read {
            Some(Ok(_)) if first_line.trim() == "ready" => Ok(keeper),
            _ => Err(keeper.into_stderr()),
        }
    }

    fn into_stderr(mut self) -> String {
        let _ = self.0.kill();
        let mut output = String::new();
        let _ = self.0.stderr.take().map(|mut err| err.read_to_string(&mut output));
        output.trim().to_string()
    }

    /// The keeper's PID.
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        // Closing stdin would also work. Errors are harmless here.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command to completion without blocking this thread and returns its stdout.
///
/// # Errors
/// The spawn error, or the failed command's stderr.
pub async fn run(mut command: Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    let output = output.map_err(|error| error.to_string())?.map_err(|error| format!("cannot start {name}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{name} failed: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
