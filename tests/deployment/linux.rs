//! Tests that need a mount namespace or `strace`.

use super::{assert_has_key, cli, single_peer};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Folder, Peer, assert_contains, tools, until};
use std::fs;

/// A prefix that runs a program in a private mount namespace, after `script` has run in the test's folder.
fn after_mounts(folder: &Folder, script: &str) -> Option<Vec<String>> {
    let (script, dir) = (format!(r#"cd "$0"; {script}; exec "$@""#), folder.path().to_str().unwrap());
    let is_allowed = tools::available("unshare", &["-Urm", "mount", "-t", "tmpfs", "none", dir]);
    is_allowed.then(|| ["unshare", "-Urm", "sh", "-ec", &script, dir].map(Into::into).into())
}

#[tokio::test]
async fn a_peer_restarts_on_a_full_disk() {
    let folder = Folder::new("deploy-full");
    let script = "mkdir -p disk; mount -t tmpfs -o size=16m none disk; cp -R --sparse=never peer disk; cat /dev/zero > disk/filler || echo $$ > pid";
    let Some(wrapper) = after_mounts(&folder, script) else { return };
    let mut peer = single_peer(&folder, |_| {}).await;
    peer.stop().await;

    // A new directory cannot be initialised. The exit code is one that the systemd unit retries.
    (peer.wrapper, peer.dir) = (wrapper, "disk/new".into());
    let (code, stderr) = peer.run_until_exit().await;
    assert_eq!(code, Some(1), "{stderr}");
    assert_contains(&stderr, &["too full to start"]);

    peer.dir = "disk/peer".into();
    peer.start().await;
    assert_has_key(&peer).await;
    assert_eq!(cli(&peer, &["get", "missing"]).await.code, Some(1));
    assert_contains(&cli(&peer, &["put", "new", "v"]).await.stderr, &["is full"]);
    assert_contains(&cli(&peer, &["status"]).await.stdout, &["its disk is full"]);
    let scan = cli(&peer, &["scan"]).await;
    assert!(scan.stdout.starts_with('k'), "{scan:?}");

    let pid = fs::read_to_string(folder.path().join("pid")).unwrap();
    fs::remove_file(format!("/proc/{}/cwd/disk/filler", pid.trim())).unwrap();
    until("a write", async || (cli(&peer, &["put", "new", "v"]).await.code == Some(0)).then_some(())).await;
    assert!(peer.stop().await.success());
}

#[tokio::test]
async fn the_default_memory_follows_the_cgroup_limit() {
    let folder = Folder::new("deploy-cgroup");
    let script = "mount -t tmpfs none /proc; mkdir /proc/self /proc/cg; echo 0::/ > /proc/self/cgroup; \
                  echo '1 1 0:1 / /proc/cg rw - cgroup2 cgroup2 rw' > /proc/self/mountinfo; echo 536870912 > /proc/cg/memory.max";
    let Some(wrapper) = after_mounts(&folder, script) else { return };
    let mut peer = Peer::new(folder.path(), "peer");
    peer.wrapper = wrapper;
    for (arguments, bytes, warns) in [(vec![], 384 << 20, false), (vec!["--memory=1GiB".into()], 1 << 30, true)] {
        peer.arguments = arguments;
        peer.start().await;
        assert_eq!(peer.status().await.unwrap().member.memory_bytes_max, bytes);
        assert_eq!(peer.stderr().contains("the cgroup's limit"), warns);
        peer.stop().await;
    }
}

#[tokio::test]
async fn the_parents_of_a_new_data_directory_are_synced() {
    if !tools::available("strace", &["true"]) {
        return;
    }
    let folder = Folder::new("deploy-parents");
    let serve = [PROGRAM, "serve", "--dir", "outer/data", "--listen", "127.0.0.1:0", "--stop-at-eof"];
    let traced = run(command("strace").current_dir(folder.path()).args(["-y", "-e", "trace=fsync"]).args(serve)).await;
    let name = folder.path().file_name().unwrap().display();
    assert_contains(&traced.stderr, &[&format!("{name}>)"), &format!("{name}/outer>)")]);
}
