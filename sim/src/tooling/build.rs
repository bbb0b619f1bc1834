//! Rebuilds the workspace, with or without mutants, in the cargo profile of the running binary.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The location of a cargo build.
#[derive(Clone, Debug)]
pub struct Build {
    /// The target directory.
    pub target: PathBuf,
    /// The profile's subdirectory, such as `debug` or `release`.
    pub profile_dir: String,
}

impl Build {
    /// Locates the build of the running binary.
    ///
    /// # Errors
    /// The binary is not in a cargo target directory.
    pub fn current() -> Result<Build, String> {
        let executable = std::env::current_exe().map_err(|error| format!("cannot locate the current executable: {error}"))?;
        // The executable is target/release/sim, for example.
        let profile_dir = executable.parent();
        let name = profile_dir.and_then(|profile_dir| profile_dir.file_name()?.to_str());
        match (profile_dir.and_then(Path::parent), name) {
            (Some(target), Some(name)) => Ok(Build { target: target.to_path_buf(), profile_dir: name.to_string() }),
            _ => Err(format!("{} is not in a cargo target directory", executable.display())),
        }
    }

    /// A cargo command for `subcommand` (`build` or `run`) with the same profile and target directory.
    pub fn cargo(&self, subcommand: &str) -> Command {
        self.cargo_into(subcommand, &self.target)
    }

    /// Like `cargo`, but with the mutants of `henge::unstable::broken` compiled in. Output goes to [`with_mutants`](Build::with_mutants).
    ///
    /// Only workspace crates are recompiled; dependencies are shared with the normal build.
    pub fn cargo_with_mutants(&self, subcommand: &str) -> Command {
        let mut cargo = self.cargo_into(subcommand, &self.with_mutants().target);
        cargo.env("CARGO_BUILD_BUILD_DIR", &self.target);
        cargo.env("RUSTC_WORKSPACE_WRAPPER", concat!(env!("CARGO_MANIFEST_DIR"), "/rustc-with-bugs"));
        cargo
    }

    /// The location of the mutant build.
    pub fn with_mutants(&self) -> Build {
        Build { target: self.target.join("broken"), ..self.clone() }
    }

    /// The path of a binary in this build.
    pub fn program(&self, name: &str) -> PathBuf {
        self.target.join(&self.profile_dir).join(format!("{name}{}", std::env::consts::EXE_SUFFIX))
    }

    fn cargo_into(&self, subcommand: &str, target: &Path) -> Command {
        let profile = if self.profile_dir == "debug" { "dev" } else { &self.profile_dir };
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.args([subcommand, "--profile", profile, "--target-dir"]).arg(target);
        cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        cargo
    }
}
