//! The memory limit of this process's control group (Linux cgroups v1 and v2), and the default of `--memory` that follows from it.

use crate::limits::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, MEMORY_PERCENT_OF_CGROUP};
use std::path::Path;

/// The tightest limit of this process's cgroup and its ancestors (bytes). `None` without a limit or without cgroups.
pub(super) fn memory_limit() -> Option<u64> {
    memory_limit_under(Path::new("/"))
}

/// The default `--memory` of each of `peers` processes that share `limit` (bytes, in whole MiB).
pub(super) fn default_memory(limit: Option<u64>, peers: u16) -> u64 {
    let share = |limit: u64| ((limit >> 20) * MEMORY_PERCENT_OF_CGROUP / 100 / u64::from(peers)) << 20;
    limit.map_or(MEMORY_BYTES_DEFAULT, share).clamp(MEMORY_BYTES_MIN, MEMORY_BYTES_DEFAULT)
}

/// Version 1 reports "no limit" as `i64::MAX` rounded down to a page.
const UNLIMITED: u64 = 1 << 62;

fn memory_limit_under(root: &Path) -> Option<u64> {
    let groups = read(&root.join("proc/self/cgroup"));
    let mounts = read(&root.join("proc/self/mountinfo"));
    mounts.lines().filter_map(|mount| limit_in_mount(root, mount, &groups)).min().filter(|limit| *limit < UNLIMITED)
}

/// `mount` is `ID PARENT DEVICE SUBTREE MOUNT_POINT ... - TYPE SOURCE OPTIONS`; each line of `groups` is `ID:CONTROLLERS:PATH`.
fn limit_in_mount(root: &Path, mount: &str, groups: &str) -> Option<u64> {
    let has_memory = |list: &str| list.split(',').any(|item| item == "memory");
    let (mount_fields, filesystem) = mount.split_once(" - ")?;
    let is_v2 = match filesystem.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => true,
        ["cgroup", _, options] if has_memory(options) => false,
        _ => return None,
    };

    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| if is_v2 { controllers.is_empty() } else { has_memory(controllers) })?;

    // systemd puts backslashes into the names of groups, and mountinfo escapes them.
    let mut paths = mount_fields.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
    let subtree = paths.next()?;
    let mount_point = root.join(paths.next()?.trim_start_matches('/'));
    let group = Path::new(group).strip_prefix(subtree).ok().filter(|group| !group.starts_with(".."))?;
    group.ancestors().filter_map(|ancestor| limit_of_group(&mount_point.join(ancestor))).min()
}

fn limit_of_group(group: &Path) -> Option<u64> {
    // Above `memory.high` a process is throttled until it is useless. Version 1 also reports ancestors that a container cannot see.
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|name| read(&group.join(name)));
    let stat = read(&group.join("memory.stat"));
    let inherited = stat.lines().filter_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    files.iter().map(String::as_str).chain(inherited).filter_map(|limit| limit.trim().parse().ok()).min()
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for (path, text) in [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)].iter().chain(files) {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), text).unwrap();
        }
        memory_limit_under(root)
    }

    #[test]
    fn v2_takes_the_tightest_ancestor() {
        assert_eq!(limit("0::/\n", V2, &[("cg/memory.max", "512\n")]), Some(512));
        let nested = [
            ("cg/a/b:c/memory.max", "max\n"),
            ("cg/a/memory.max", "300\n"),
            ("cg/memory.max", "400\n"),
            ("cg/x/memory.max", "1\n"),
        ];
        assert_eq!(limit("0::/a/b:c\n", V2, &nested), Some(300));
        assert_eq!(limit("0::/a\n", V2, &[("cg/a/memory.max", "300\n"), ("cg/a/memory.high", "200\n")]), Some(200));
        assert_eq!(limit("0::/a\n", V2, &[("cg/a/memory.max", "max\n")]), None);
    }

    #[test]
    fn v1_is_found_on_hybrid_hosts_and_in_containers() {
        let groups = "5:cpu:/x\n4:blkio,memory:/pod\\x2d1/app\n0::/\n";
        let host = format!("{V2}31 24 0:27 / /mem rw - cgroup cgroup rw,blkio,memory\n");
        let unlimited = (r"mem/pod\x2d1/app/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit(groups, &host, &[unlimited]), None);
        assert_eq!(limit(groups, &host, &[unlimited, (r"mem/pod\x2d1/memory.limit_in_bytes", "300\n")]), Some(300));
        let container = r"31 24 0:27 /pod\134x2d1/app /mem ro - cgroup cgroup rw,blkio,memory";
        assert_eq!(limit(groups, container, &[("mem/memory.limit_in_bytes", "512\n")]), Some(512));
        assert_eq!(limit(groups, container, &[("mem/memory.stat", "rss 1\nhierarchical_memory_limit 300\n")]), Some(300));
    }

    #[test]
    fn missing_truncated_and_unrelated_files_mean_no_limit() {
        assert_eq!(memory_limit_under(Path::new("/nonexistent")), None);
        assert_eq!(limit("0::/../outside\n", V2, &[("cg/memory.max", "512\n")]), None);
        for length in 0..V2.len() {
            assert_eq!(limit("junk\n0::/\n", &V2[..length], &[("cg/memory.max", "-1\n")]), None);
        }
    }

    #[test]
    fn the_default_leaves_headroom_and_stays_in_bounds() {
        assert_eq!(default_memory(Some(512 << 20), 1), 384 << 20);
        assert_eq!(default_memory(Some(2 << 30), 3), 512 << 20);
        assert_eq!(default_memory(Some(0), 1), MEMORY_BYTES_MIN);
        assert_eq!([None, Some(u64::MAX)].map(|limit| default_memory(limit, 5)), [MEMORY_BYTES_DEFAULT; 2]);
    }
}
