//! Memory cgroups, in which the kernel kills a peer that exceeds its limit.

use super::tools::skip_as_forbidden;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A child of this process's own cgroup. It can be removed only once its processes have ended, so drop those first.
pub struct Cgroup {
    directory: PathBuf,
}

impl Cgroup {
    /// Reports a skip and returns `None` unless this process may create one. Under cgroup v2, few may.
    pub fn with_limit(bytes: u64) -> Option<Cgroup> {
        let created = Cgroup::create(bytes);
        if created.is_none() {
            skip_as_forbidden("its peers run without a memory cgroup");
        }
        created
    }

    fn create(bytes: u64) -> Option<Cgroup> {
        static CREATED: AtomicUsize = AtomicUsize::new(0);

        let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (parent, limit_file) = match memberships.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            None => (format!("/sys/fs/cgroup{}", memberships.lines().find_map(|line| line.strip_prefix("0::"))?), "memory.max"),
        };

        let name = format!("henge-test-{}-{}", std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));
        let directory = PathBuf::from(parent).join(name);
        fs::create_dir(&directory).ok()?;
        let cgroup = Cgroup { directory };
        fs::write(cgroup.directory.join(limit_file), bytes.to_string()).ok()?;
        Some(cgroup)
    }

    /// The wrapper of a peer that runs in this cgroup.
    pub fn wrapper(&self) -> Vec<String> {
        let members = self.directory.join("cgroup.procs").display().to_string();
        ["sh", "-c", r#"echo $$ > "$0" && exec "$@""#, &members].map(String::from).into()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        _ = fs::remove_dir(&self.directory);
    }
}
