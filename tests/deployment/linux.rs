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
    // The peer notices the space at its next attempt to extend the log.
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

#[tokio::test]
async fn output_files_need_no_sync_support_but_a_data_directory_does() {
    if !tools::available("strace", &["true"]) {
        return;
    }
    let folder = Folder::new("deploy-no-sync");
    let peer = single_peer(&folder, |_| {}).await;
    let out = folder.path().join("out");
    fs::create_dir(&out).unwrap();
    // Makes syncs fail, of everything or only of the directory.
    let failing = async |error: &str, only_directory: bool, line: &str| {
        let mut strace = command("strace");
        strace.current_dir(&out).env("HENGE_PEER", &peer.address).args(["-f", "-o", "../trace", "-e", "trace=fsync,fdatasync"]);
        strace.arg(format!("--inject=fsync,fdatasync:error={error}"));
        if only_directory {
            strace.arg("-P").arg(&out);
        }
        let output = run(strace.arg(PROGRAM).args(line.split(' '))).await;
        assert_contains(&fs::read_to_string(folder.path().join("trace")).unwrap(), &["(INJECTED)"]);
        output
    };
    for (error, only_directory) in [("EINVAL", true), ("EOPNOTSUPP", false)] {
        let lines = ["backup NAME.henge", "tls init --dir NAME peer", "token create NAME --rights read -o NAME.token"];
        for line in lines.map(|line| line.replace("NAME", &error.to_lowercase())) {
            let output = failing(error, only_directory, &line).await;
            assert_eq!(output.code, Some(0), "{error} {line}: {output:?}");
        }
    }
    for (line, contents) in [("get k -o file", "v"), ("export -o file", "{\"key\":\"k\",\"value\":\"v\"}\n")] {
        fs::write(out.join("file"), "old").unwrap();
        assert_eq!(failing("EINVAL", false, line).await.code, Some(0), "{line}");
        assert_eq!(fs::read_to_string(out.join("file")).unwrap(), contents);
    }

    // A failing disk is still an error, and the message says what is there.
    for (only_directory, message) in [(false, "no backup was made"), (true, "is complete, but syncing its directory failed")] {
        let output = failing("EIO", only_directory, "backup eio.henge").await;
        assert_eq!((output.code, out.join("eio.henge").exists()), (Some(4), only_directory), "{output:?}");
        assert_contains(&output.stderr, &[message]);
    }
    for file in ["einval.henge", "eio.henge"] {
        assert_eq!(cli(&peer, &["restore", "--verify", out.join(file).to_str().unwrap()]).await.code, Some(0));
    }

    fs::write(out.join("henge.toml"), "dir = 'data'\nlisten = '127.0.0.1:0'").unwrap();
    for line in ["config check henge.toml", "serve --stop-at-eof --config henge.toml"] {
        let output = failing("EINVAL", true, line).await;
        assert_eq!((output.code, out.join("data").exists()), (Some(4), false), "{output:?}");
        assert_contains(&output.stderr, &["cannot sync directories"]);
    }
}
