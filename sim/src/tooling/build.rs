//! Rebuilds the workspace, with or without mutants, in the cargo profile of the running binary.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The location of a cargo build.
#[derive(Clone, Debug)]
pub struct Built {
    /// The target directory.
    pub target: PathBuf,
    /// The profile's subdirectory, such as `debug` or `release`.
    pub folder: String,
}

impl Built {
    /// Locates the build of the running binary.
    ///
    /// # Errors
    /// The binary is not in a cargo target directory.
    pub fn here() -> Result<Built, String> {
        let own = std::env::current_exe().map_err(|error| format!("this program cannot be found: {error}"))?;
        // target/release/sim, or target/debug/deps/processes-0123.
        let folder = own.ancestors().skip(1).find(|folder| folder.file_name().is_some_and(|name| name != "deps"));
        let name = folder.and_then(|folder| folder.file_name()?.to_str());
        match (folder.and_then(Path::parent), name) {
            (Some(target), Some(name)) => Ok(Built { target: target.to_path_buf(), folder: name.to_string() }),
            _ => Err(format!("{} does not stand in a target folder of cargo", own.display())),
        }
    }

    /// A cargo command for `task` (`build` or `run`) with the same profile and target directory.
    pub fn cargo(&self, task: &str) -> Command {
        self.cargo_into(task, &self.target)
    }

    /// Like `cargo`, but with the mutants of `henge::broken` compiled in. Output goes to [`with_bugs`](Built::with_bugs).
    ///
    /// Only workspace crates are recompiled; dependencies are shared with the normal build.
    pub fn cargo_with_bugs(&self, task: &str) -> Command {
        let mut cargo = self.cargo_into(task, &self.with_bugs().target);
        cargo.env("CARGO_BUILD_BUILD_DIR", &self.target);
        cargo.env("RUSTC_WORKSPACE_WRAPPER", concat!(env!("CARGO_MANIFEST_DIR"), "/rustc-with-bugs"));
        cargo
    }

    /// The location of the mutant build.
    pub fn with_bugs(&self) -> Built {
        Built { target: self.target.join("broken"), ..self.clone() }
    }

    /// The path of a binary in this build.
    pub fn program(&self, name: &str) -> PathBuf {
        self.target.join(&self.folder).join(format!("{name}{}", std::env::consts::EXE_SUFFIX))
    }

    fn cargo_into(&self, task: &str, target: &Path) -> Command {
        let profile = if self.folder == "debug" { "dev" } else { &self.folder };
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.args([task, "--quiet", "--profile", profile, "--target-dir"]).arg(target);
        cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        cargo
    }
}
