//! Detects which faults the host supports by trying each once, and which features the binary has.

use super::disks::Disks;
use super::keeper::run;
use super::namespaces::Namespaces;
use super::program::Program;
use super::proxy::Link;
use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Host capabilities. An `Err` explains why one is unavailable.
#[derive(Clone, Debug)]
pub struct Capabilities {
    /// File systems for power-loss and disk-full faults.
    pub disks: Result<(), String>,
    /// System call fault injection with strace.
    pub tracing: Result<(), String>,
    /// Path of libfaketime, for wall-clock skew.
    pub faketime: Result<PathBuf, String>,
    /// Network namespaces joined by a router that can drop packets.
    pub namespaces: Result<(), String>,
}

impl Capabilities {
    /// For a run whose faults need no host support.
    pub(super) fn none() -> Capabilities {
        let reason = || "not probed".to_string();
        Capabilities { disks: Err(reason()), tracing: Err(reason()), faketime: Err(reason()), namespaces: Err(reason()) }
    }

    /// Probes every capability. `dir` must exist and is used as scratch space.
    pub async fn probe(dir: &Path) -> Capabilities {
        let (disks, tracing, faketime) = (disks(dir).await, tracing().await, faketime().await);
        Capabilities { disks, tracing, faketime, namespaces: namespaces().await }
    }
}

/// Checks that a power cut keeps synced data and loses unsynced data.
async fn disks(dir: &Path) -> Result<(), String> {
    let with_requirements = |error: String| format!("{error} (requires root, mkfs.ext4, perl and loop devices)");
    let disks = Disks::open(dir).map_err(with_requirements)?;
    disks.create(0).await.map_err(with_requirements)?;
    let mount_point = disks.host_path(&disks.mount_point(0));
    let write = |name: &str, is_synced: bool| -> std::io::Result<()> {
        let mut file = std::fs::File::create(mount_point.join(name))?;
        file.write_all(b"probe")?;
        if is_synced { file.sync_all().and_then(|()| std::fs::File::open(&mount_point)?.sync_all()) } else { Ok(()) }
    };
    write("synced", true)
        .and_then(|()| write("unsynced", false))
        .map_err(|error| format!("cannot write to a new ext4 file system: {error}"))?;
    disks.lose_power(&[0]).await?;
    disks.power_on(&[0]).await?;
    let kept = ["synced", "unsynced"].map(|name| std::fs::read(mount_point.join(name)).is_ok_and(|bytes| bytes == b"probe"));
    match kept {
        [true, false] => Ok(()),
        [synced, unsynced] => {
            Err(format!("unexpected state after a power cut: synced data kept: {synced}, unsynced data kept: {unsynced}"))
        }
    }
}

/// Checks that a cut between network namespaces can be configured. Its effect is verified at the point of use, so that an
/// ineffective cut fails the run instead of being skipped.
///
/// # Errors
/// The reason why namespaces are unavailable.
pub async fn namespaces() -> Result<(), String> {
    let cut = async |network: Namespaces| {
        network.set(BTreeSet::from([Link { from: 0, to: 1 }])).await?;
        network.set(BTreeSet::new()).await
    };
    let result = async { cut(Namespaces::open(2).await?).await };
    result.await.map_err(|error| {
        format!("{error} (requires ip, unshare, nsenter, and either root or the user namespace that cargo sim chaos creates)")
    })
}

/// Re-executes the harness in a user namespace, where an ordinary user can create network namespaces without gaining privileges on
/// the host. Returns only if already root or if user namespaces are unavailable.
///
/// Also enters a new network namespace, because the harness could not switch back to one owned by the real root.
pub fn reexec_in_user_namespace() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "unshare"]);
        command
    };
    let is_allowed = || {
        let result = unshare().arg("true").stdin(Stdio::null()).stderr(Stdio::null()).status();
        result.is_ok_and(|status| status.success())
    };
    if !rustix::process::geteuid().is_root()
        && is_allowed()
        && let Ok(executable) = std::env::current_exe()
    {
        // `exec` returns only on failure; continue without a user namespace.
        let _ = unshare().arg(executable).args(std::env::args_os().skip(1)).exec();
    }
}

/// Checks that `henge serve` has this flag, which an older release may lack.
pub(super) async fn flag(program: &Program, flag: &str) -> Result<(), String> {
    let mut command = program.command();
    command.args(["serve", "--help"]).stdin(Stdio::null());
    let has_flag = run(command).await?.split_whitespace().any(|word| word == flag);
    if has_flag { Ok(()) } else { Err(format!("this release has no {flag}")) }
}

async fn tracing() -> Result<(), String> {
    let mut command = Command::new("strace");
    command.args(["-D", "-f", "--seccomp-bpf", "-e", "trace=fdatasync", "-e", "inject=fdatasync:error=EIO:when=1"]);
    run_quietly(command, &["-o", "/dev/null", "true"]).await.map_err(|error| format!("{error} (requires strace and ptrace)"))
}

async fn run_quietly(mut command: Command, arguments: &[&str]) -> Result<(), String> {
    command.args(arguments).stdin(Stdio::null());
    run(command).await.map(drop)
}

/// Locates libfaketime and checks that it shifts a process's clock.
pub async fn faketime() -> Result<PathBuf, String> {
    let configured = std::env::var_os("HENGE_CHAOS_FAKETIME").map(PathBuf::from);
    let installed = || {
        let dirs = std::fs::read_dir("/usr/lib").ok()?.flatten().map(|entry| entry.path());
        dirs.map(|dir| dir.join("faketime/libfaketime.so.1")).find(|path| path.exists())
    };
    let path = configured.or_else(installed).ok_or("libfaketime is not installed")?;
    let mut command = Command::new("date");
    command.arg("+%Y").stdin(Stdio::null()).env("LD_PRELOAD", &path).env("FAKETIME", "+36525d");
    let year = run(command).await?;
    match year.trim().parse::<u32>() {
        Ok(year) if year > 2100 => Ok(path),
        _ => Err(format!("libfaketime does not work: the year is {}", year.trim())),
    }
}
