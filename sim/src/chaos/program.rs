//! Builds or selects the `henge` binary under test, optionally with a mutant or no-op syncs, and constructs its command lines.

use super::disks::Disks;
use super::namespaces::Namespaces;
use crate::tooling::build::Build;
use henge::unstable::broken::Rule;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The binary under test.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    /// Parent of the cluster directories.
    pub(super) temp_root: PathBuf,
    /// Extra environment variables for peers.
    environment: Vec<(String, String)>,
    /// An strace `inject` expression applied to all peers.
    injected: Option<String>,
}

impl Program {
    /// Uses the binary at `path`.
    pub fn at(path: &Path) -> Program {
        Program { path: path.to_path_buf(), temp_root: std::env::temp_dir(), environment: Vec::new(), injected: None }
    }

    /// Enables the named mutant (`henge::unstable::broken`) in a binary that has mutants. Builds one unless `prebuilt` is given.
    ///
    /// # Errors
    /// The mutant is unknown, or cargo cannot be started or fails.
    pub fn with_mutant(name: &str, prebuilt: Option<&Path>) -> Result<Program, String> {
        if !Rule::ALL.iter().any(|(known, ..)| *known == name) {
            return Err(format!("unknown mutant {name:?}; see src/broken/rules.rs for the list"));
        }
        let environment = vec![("HENGE_BROKEN".to_string(), name.to_string())];
        if let Some(path) = prebuilt {
            return Ok(Program { environment, ..Program::at(path) });
        }
        let built = Build::current()?;
        Ok(Program { environment, ..Program::built(built.cargo_with_mutants("build"), &built.with_mutants())? })
    }

    /// Makes every sync report success without syncing.
    pub fn with_noop_syncs(self) -> Program {
        Program { injected: Some("fdatasync,fsync,sync_file_range:retval=0".to_string()), ..self }
    }

    /// Puts the cluster directories under `temp_root`.
    pub fn with_temp_root(self, temp_root: &Path) -> Program {
        Program { temp_root: temp_root.to_path_buf(), ..self }
    }

    /// Parent of the cluster directories.
    pub fn temp_root(&self) -> &Path {
        &self.temp_root
    }

    /// Builds `henge` with the harness's own profile and target directory.
    ///
    /// # Errors
    /// The harness is not in a cargo target directory, or cargo cannot be started or fails.
    pub fn build() -> Result<Program, String> {
        let built = Build::current().map_err(|error| format!("{error}; pass a binary with --program"))?;
        Program::built(built.cargo("build"), &built)
    }

    fn built(mut cargo: Command, into: &Build) -> Result<Program, String> {
        let status = cargo
            .args(["--workspace", "--bin", "henge"])
            .status()
            .map_err(|error| format!("cannot start cargo to build henge: {error}; pass a binary with --program"))?;
        let path = into.program("henge");
        match status.success() && path.exists() {
            true => Ok(Program::at(&path).with_temp_root(&into.target.join("tmp"))),
            false => Err(format!("cargo failed to build {}: {status}", path.display())),
        }
    }

    pub(super) fn command(&self) -> Command {
        self.with_environment(Command::new(&self.path))
    }

    fn with_environment(&self, mut command: Command) -> Command {
        // Peers must not inherit settings from the developer's shell.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HENGE_")) {
            command.env_remove(name);
        }
        // Races between frontend threads must be tested on small machines too. Older releases ignore the variable.
        command.env("HENGE_FRONTEND_THREADS", "3").envs(self.environment.iter().cloned());
        command
    }

    /// The `serve` command for a peer, in its mount and network namespaces and under strace if faults are injected. The spawned
    /// process is always the peer itself.
    pub(super) fn serve(&self, index: usize, (disks, network): Isolation<'_>, trace: &Path, launch: &Launch) -> Command {
        let injected = match launch {
            Launch::InjectFaults(injected) => Some(injected),
            _ => self.injected.as_ref(),
        };
        let base_command = |program: &Path| match (disks, network) {
            (None, None) => Command::new(program),
            (Some(disks), None) => disks.command(program),
            (disks, Some(network)) => network.command(index, disks.map(Disks::nsenter_arg).as_deref(), program),
        };
        let mut command = match injected {
            Some(injected) => {
                let mut command = base_command(Path::new("strace"));
                let traced = injected.split(':').next().unwrap_or_default();
                let trace_output = if matches!(launch, Launch::InjectFaults(_)) { trace } else { Path::new("/dev/null") };
                command.args(["-D", "-f", "--seccomp-bpf", "-o"]).arg(trace_output).arg("-e").arg(format!("trace={traced}"));
                command.arg("-e").arg(format!("inject={injected}")).arg(&self.path);
                command
            }
            None => base_command(&self.path),
        };
        command.arg("serve");
        let mut command = self.with_environment(command);
        match launch {
            Launch::Plain | Launch::InjectFaults(_) => {}
            Launch::Quarantine => drop(command.arg("--quarantine")),
            Launch::Replace { member, from } => drop(command.args(["--replace", member, "--from", from])),
            Launch::Clock { library, offset_ms } => {
                command
                    .env("LD_PRELOAD", library)
                    .env("FAKETIME", format!("{:+.3}", *offset_ms as f64 / 1e3))
                    .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
                command.env("FAKETIME_DONT_RESET", "1");
            }
        }
        command
    }
}

/// The peers' mount and network namespaces, if used.
pub(super) type Isolation<'a> = (Option<&'a Disks>, Option<&'a Namespaces>);

/// How a peer is started.
#[derive(Clone, Debug)]
pub enum Launch {
    /// With its usual flags.
    Plain,
    /// With `--quarantine`.
    Quarantine,
    /// As the replacement for a member that lost its data directory.
    Replace {
        /// Name of the member to replace.
        member: String,
        /// Address of a running peer.
        from: String,
    },
    /// With system call faults, given as an strace `inject` expression.
    InjectFaults(String),
    /// With a skewed wall clock.
    Clock {
        /// Path of libfaketime.
        library: PathBuf,
        /// Offset in milliseconds; positive is ahead.
        offset_ms: i64,
    },
}
