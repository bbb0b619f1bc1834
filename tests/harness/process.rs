//! Runs `henge` as a child process.

use super::{TIMEOUT, until};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_henge");

/// A running child process, killed on drop.
pub struct Process {
    child: Child,
    /// Held open so that a child with `--stop-at-eof` exits when the test process dies.
    _stdin: Option<ChildStdin>,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Starts `henge`, appending its output to `NAME.out` and `NAME.err` in `folder`.
    pub fn start(folder: &Path, name: &str, arguments: &[String]) -> Process {
        Process::start_wrapped(&[], folder, name, arguments)
    }

    /// Like `start`, under the wrapper command `wrapper` unless that is empty.
    pub fn start_wrapped(wrapper: &[String], folder: &Path, name: &str, arguments: &[String]) -> Process {
        let mut command = match wrapper {
            [] => command(PROGRAM),
            [program, rest @ ..] => {
                let mut command = command(program);
                command.args(rest).arg(PROGRAM);
                command
            }
        };
        Process::spawn(command.args(arguments), folder, name)
    }

    /// Like `start`, for any program.
    pub fn spawn(command: &mut Command, folder: &Path, name: &str) -> Process {
        let (stdout, stderr) = (folder.join(format!("{name}.out")), folder.join(format!("{name}.err")));
        let mut child =
            command.stdin(Stdio::piped()).stdout(append(&stdout)).stderr(append(&stderr)).spawn().expect("the program starts");
        Process { _stdin: child.stdin.take(), child, stdout, stderr }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Stdout, including earlier runs with the same name.
    pub fn stdout(&self) -> String {
        text(&self.stdout)
    }

    /// Stderr, including earlier runs with the same name.
    pub fn stderr(&self) -> String {
        text(&self.stderr)
    }

    /// The exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// Sends the process a signal.
    pub fn signal(&mut self, signal: Signal) {
        // The PID of a reaped child may have been reused.
        assert!(self.exit_status().is_none(), "the process has already exited: {}", self.stderr());
        kill_process(pid(self.id()), signal).expect("a child can be sent a signal");
        if signal == Signal::STOP {
            self.await_stop();
        }
    }

    /// The other threads keep running until the one that gets the signal is scheduled, and can still answer a request.
    fn await_stop(&self) {
        let is_awake = |thread: std::fs::DirEntry| {
            std::fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(") R ") || stat.contains(") S "))
        };

        let deadline = Instant::now() + TIMEOUT;
        while std::fs::read_dir(format!("/proc/{}/task", self.id())).is_ok_and(|threads| threads.flatten().any(is_awake)) {
            assert!(Instant::now() < deadline, "the process did not stop");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits for the process to exit.
    pub async fn wait(&mut self) -> ExitStatus {
        until("the process to exit", async || self.exit_status()).await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that the child has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Exit code and output of a finished command.
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    pub fn new(code: Option<i32>, stdout: String, stderr: String) -> CommandOutput {
        CommandOutput { code, stdout, stderr }
    }
}

impl std::fmt::Debug for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "exit code {:?}, stdout {:?}, stderr {:?}", self.code, self.stdout, self.stderr)
    }
}

/// Runs `henge` to completion.
pub async fn henge(arguments: &[&str]) -> CommandOutput {
    run(command(PROGRAM).args(arguments)).await
}

/// Runs a command to completion.
pub async fn run(command: &mut Command) -> CommandOutput {
    run_within(command, TIMEOUT).await
}

pub async fn run_within(command: &mut Command, timeout: Duration) -> CommandOutput {
    let mut command = tokio::process::Command::from(std::mem::replace(command, Command::new("")));
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(timeout, running).await.expect("the program ends").expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CommandOutput::new(output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// Kills process `id` after checking that it is a child of `parent`.
pub fn kill_grandchild(id: u32, parent: u32) {
    let ps = Command::new("ps").args(["-o", "ppid=", "-p", &id.to_string()]).output().expect("ps runs");
    assert_eq!(String::from_utf8_lossy(&ps.stdout).trim(), parent.to_string(), "process {id} is not a child of {parent}");
    kill_process(pid(id), Signal::KILL).expect("SIGKILL is delivered");
}

/// A command without the `HENGE_` variables of the caller. Its peers have several frontend threads, whatever the machine.
pub fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    // Tests must not inherit settings from the developer's shell.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HENGE_")) {
        command.env_remove(name);
    }
    command.env("HENGE_FRONTEND_THREADS", "3");
    command
}

fn pid(id: u32) -> Pid {
    i32::try_from(id).ok().and_then(Pid::from_raw).expect("a valid PID")
}

fn append(path: &Path) -> File {
    OpenOptions::new().create(true).append(true).open(path).expect("target/tmp is writable")
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}
