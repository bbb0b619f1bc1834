//! Per-peer file systems, for power-loss and disk-full faults.
//!
//! Each is ext4 on a loop device backed by a file in a tmpfs. All are mounted in a private mount namespace held open by a keeper
//! process, which exits on drop or when the harness dies. When the namespace's last process exits, the kernel releases the mounts,
//! loop devices and files, so no cleanup is needed.

use super::keeper::{Keeper, run};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The file systems of one cluster's peers.
pub struct Disks {
    keeper: Keeper,
    /// Parent of the mount points, as seen inside the namespace.
    root: PathBuf,
}

/// Size of each file system in MiB. The backing file is sparse.
const DISK_MIB: usize = 256;

/// Keeper script: mounts the tmpfs, then blocks until stdin closes.
const KEEPER_SCRIPT: &str = r#"mount -t tmpfs -o size=90% henge-chaos "$1" && echo ready && exec cat"#;
/// Creates a file system without reserved blocks, so that a full disk is full for root too.
const CREATE: &str = r#"
truncate -s "$2"M "$1.img"
mkfs.ext4 -q -F -m 0 -E lazy_itable_init=1,nodiscard "$1.img"
mkdir -p "$1"
mount -o loop,noatime "$1.img" "$1""#;
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: nothing further reaches the disk.
const LOSE_POWER: &str = r#"
my $how = pack("L", 2);
for (@ARGV) { open(my $disk, "<", $_) or die "$_: $!"; ioctl($disk, 0x8004587d, $how) or die "$_: $!"; }"#;
/// Remounts to discard the page cache. Retries because a killed process may hold the mount briefly.
const POWER_ON: &str = r#"
for disk in "$@"; do
    tries=0
    until umount "$disk" 2>/dev/null; do
        tries=$((tries + 1)); [ $tries -lt 200 ] || { umount "$disk"; exit 1; }
        sleep 0.05
    done
    mount -o loop,noatime "$disk.img" "$disk"
done"#;
const FILL: &str = r#"
fallocate -l "$(df -B1 --output=avail "$1" | tail -n 1 | tr -d ' ')" "$1/ballast" 2>/dev/null || true
dd if=/dev/zero of="$1/ballast" oflag=append conv=notrunc bs=4096 2>/dev/null || true"#;
/// Syncs the removal, so that a power cut cannot bring the ballast back.
const FREE_SPACE: &str = r#"rm -f -- "$1/ballast"; sync "$1""#;

impl Disks {
    /// Creates a mount namespace with an empty tmpfs on `dir`, which must exist.
    ///
    /// # Errors
    /// The namespace or tmpfs cannot be created.
    pub fn open(dir: &Path) -> Result<Disks, String> {
        let keeper = Keeper::spawn(&["--mount", "--propagation", "private"], KEEPER_SCRIPT, dir)
            .map_err(|reason| format!("cannot create a mount namespace with a tmpfs: {reason}"))?;
        Ok(Disks { keeper, root: dir.to_path_buf() })
    }

    /// A command that execs `program` in the namespace, without an intermediate process.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(self.nsenter_arg()).arg("--").arg(program);
        command
    }

    /// The `nsenter` argument for this namespace.
    pub fn nsenter_arg(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.keeper.id())
    }

    /// The peer's mount point inside the namespace.
    pub fn mount_point(&self, index: usize) -> PathBuf {
        self.root.join(format!("disk-{}", index + 1))
    }

    /// Translates a path inside the namespace to one that the harness can open.
    pub fn host_path(&self, path: &Path) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.keeper.id(), path.display()))
    }

    /// Creates and mounts a peer's file system.
    ///
    /// # Errors
    /// A system command failed.
    pub async fn create(&self, index: usize) -> Result<(), String> {
        self.run("sh", "-ec", CREATE, &[self.mount_point(index).into_os_string(), DISK_MIB.to_string().into()]).await
    }

    /// Cuts power to these file systems together, so that all further I/O fails. The caller must then kill their peers.
    ///
    /// # Errors
    /// A system command failed.
    pub async fn lose_power(&self, indices: &[usize]) -> Result<(), String> {
        let mount_points: Vec<_> = indices.iter().map(|index| self.mount_point(*index).into_os_string()).collect();
        self.run("perl", "-e", LOSE_POWER, &mount_points).await
    }

    /// Remounts these file systems, keeping only data that reached the disk. No process may be using them.
    ///
    /// # Errors
    /// A system command failed.
    pub async fn power_on(&self, indices: &[usize]) -> Result<(), String> {
        let mount_points: Vec<_> = indices.iter().map(|index| self.mount_point(*index).into_os_string()).collect();
        self.run("sh", "-ec", POWER_ON, &mount_points).await
    }

    /// Syncs these file systems independently of the peers.
    ///
    /// # Errors
    /// A system command failed.
    pub async fn sync(&self, indices: &[usize]) -> Result<(), String> {
        let mount_points: Vec<_> = indices.iter().map(|index| self.mount_point(*index).into_os_string()).collect();
        self.run("sync", "-f", "--", &mount_points).await
    }

    /// Fills a peer's file system.
    ///
    /// # Errors
    /// A system command failed.
    pub async fn fill(&self, index: usize) -> Result<(), String> {
        self.run("sh", "-ec", FILL, &[self.mount_point(index).into_os_string()]).await
    }

    /// Undoes `fill`.
    ///
    /// # Errors
    /// A system command failed.
    pub async fn free_space(&self, index: usize) -> Result<(), String> {
        self.run("sh", "-ec", FREE_SPACE, &[self.mount_point(index).into_os_string()]).await
    }

    /// Runs an sh or Perl script in the namespace without blocking this thread, which runs the proxies.
    async fn run(&self, program: &str, flag: &str, script: &str, arguments: &[std::ffi::OsString]) -> Result<(), String> {
        let mut command = self.command(Path::new(program));
        command.args([flag, script]);
        if program == "sh" {
            command.arg("script");
        }
        command.args(arguments).stdin(Stdio::null());
        run(command).await.map(drop)
    }
}
