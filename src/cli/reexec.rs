//! Restarting `serve` in place, under the same process id.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// Holds the id of the process that restarted itself, so that an inherited copy has no effect.
const RESTARTED: &str = "HENGE_RESTARTED_PID";

/// The program to run again.
pub(super) struct Reexec {
    program: Option<PathBuf>,
}

impl Reexec {
    /// Call at startup: the path cannot be looked up once an upgrade has replaced the file.
    pub(super) fn prepare() -> Reexec {
        Reexec { program: std::env::current_exe().ok() }
    }

    /// Restarts the peer. Returns only on failure.
    pub(super) fn exec(self) {
        // If an upgrade has removed the path, Linux can still execute the running image.
        for program in self.program.into_iter().chain(["/proc/self/exe".into()]) {
            let mut arguments = std::env::args_os();
            let name = arguments.next().unwrap_or_default();
            let error = Command::new(&program).arg0(name).args(arguments).env(RESTARTED, std::process::id().to_string()).exec();
            tracing::warn!(%error, program = %program.display(), "cannot restart in place");
        }
    }
}

/// True after [`Reexec::exec`]: one-shot flags have been acted on already.
pub(super) fn is_restart() -> bool {
    std::env::var(RESTARTED).is_ok_and(|id| id == std::process::id().to_string())
}
