//! A child process with a log file. The harness signals only its own children, through their handles.

use rustix::process::{Pid, Signal, kill_process};
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A running child process, killed on drop.
pub(super) struct Process {
    pub(super) child: Child,
    log: PathBuf,
    /// Log offset at which this process's output starts.
    log_offset: usize,
}

impl Process {
    pub(super) fn start(mut command: Command, log: &Path) -> io::Result<Process> {
        let log_offset = std::fs::metadata(log).map_or(0, |log| log.len() as usize);
        let append = || -> io::Result<File> { OpenOptions::new().create(true).append(true).open(log) };
        // The handle holds stdin open, so the child sees EOF and exits if the harness dies.
        let child = command.stdin(Stdio::piped()).stdout(append()?).stderr(append()?).spawn()?;
        Ok(Process { child, log: log.to_path_buf(), log_offset })
    }

    /// The whole log, including earlier runs.
    pub(super) fn full_log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The output of this run only.
    pub(super) fn output(&self) -> String {
        self.full_log().get(self.log_offset..).unwrap_or_default().to_string()
    }

    pub(super) fn has_exited(&mut self) -> bool {
        // Treat a wait error as an exit.
        !matches!(self.child.try_wait(), Ok(None))
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        // The PID of a reaped child may have been reused.
        let id = if self.has_exited() { None } else { i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) };
        if let Some(id) = id {
            // Fails only if the child has just exited.
            let _ = kill_process(id, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that the child has already exited. SIGKILL also ends a stopped process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
