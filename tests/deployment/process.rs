//! Signals, closed standard streams and restarting in place.

use super::{assert_has_key, cli, single_peer};
use crate::harness::http::Endpoint;
use crate::harness::process::{PROGRAM, command};
use crate::harness::{Folder, Frontend, Peer, TIMEOUT, assert_contains, free_base_port, henge, until};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::process::{Command, Stdio};
use tokio::process::Child;

/// Starts the program with standard output and standard error on a pipe that has no reader.
fn spawn_unread(folder: &Folder, peer: &str, line: &str) -> Child {
    let (_, writer) = std::io::pipe().unwrap();
    let mut command = tokio::process::Command::from(command(PROGRAM));
    command.current_dir(folder.path()).env("HENGE_PEER", peer).args(line.split(' ')).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap()
}

async fn exit_code(mut child: Child) -> Option<i32> {
    tokio::time::timeout(TIMEOUT, child.wait()).await.expect("the program ends").unwrap().code()
}

#[tokio::test]
async fn reload_signals_are_logged_and_ignored() {
    let folder = Folder::new("deploy-sighup");
    let mut peer = single_peer(&folder, |_| {}).await;
    for (signal, line) in [(Signal::HUP, "SIGHUP ignored"), (Signal::USR1, "SIGUSR1 ignored"), (Signal::USR2, "SIGUSR2 ignored")] {
        peer.signal(signal);
        until(line, async || peer.stderr().contains(line).then_some(())).await;
    }
    assert_has_key(&peer).await;
    assert!(peer.stop().await.success());
    assert_contains(&peer.stderr(), &["SIGTERM: stopping", "stopped"]);
}

#[tokio::test]
async fn sigterm_interrupts_recovery() {
    let folder = Folder::new("deploy-recovery");
    let mut peer = Peer::new(folder.path(), "peer");
    // Opening a FIFO blocks, so this recovery never finishes.
    fs::create_dir(&peer.dir).unwrap();
    assert!(Command::new("mkfifo").arg(peer.dir.join("NODE.0")).status().unwrap().success());
    peer.launch();
    until("recovery", async || peer.dir.join("log").exists().then_some(())).await;
    peer.signal(Signal::HUP);
    assert_eq!(peer.stop().await.code(), Some(0));
    assert_contains(&peer.stderr(), &["SIGTERM during startup"]);
}

#[tokio::test]
async fn closed_output_changes_no_exit_code() {
    let folder = Folder::new("deploy-closed");
    let mut peer = single_peer(&folder, |_| {}).await;
    fs::write(folder.path().join("henge.toml"), "dir = 'new'").unwrap();
    let form = format!("form {}", peer.address);
    let tools =
        ["--help", "completions bash", "config", "config --json", "config check henge.toml", "gen -n 3", &form, "status", "ring"];
    let data =
        [r#"put d {"a":1} --json"#, "patch d.b 2 --json", "get d", "query d.a", "why d", "incr n", "scan", "shell", "del d --json"];
    let failures =
        [("get missing", 1), ("get missing --json", 1), ("nonsense", 2), ("serve", 2), ("load missing", 2), ("check peer", 3)];
    for (line, code) in tools.into_iter().chain(data).map(|line| (line, 0)).chain(failures) {
        assert_eq!(exit_code(spawn_unread(&folder, &peer.address, line)).await, Some(code), "{line}");
    }
    peer.stop().await;
    fs::write(peer.dir.join("log/0000000000000001.seg"), "damaged").unwrap();
    assert_eq!(exit_code(spawn_unread(&folder, &peer.address, "check peer")).await, Some(6));
}

#[tokio::test]
async fn serve_and_up_survive_a_closed_terminal() {
    let folder = Folder::new("deploy-terminal");
    let base = free_base_port(1);
    let [address, http] = [1, 101].map(|offset| format!("127.0.0.1:{}", base + offset));
    for line in [format!("serve --found --dir one --listen {address} --http {http}"), format!("up --peers 1 --base-port {base}")] {
        let child = spawn_unread(&folder, &address, &format!("{line} --http-allowed-hosts proxy,other"));
        let pid = Pid::from_raw(child.id().unwrap() as i32).unwrap();
        until("a cluster", async || (henge(&["--peer", &address, "ring"]).await.code == Some(0)).then_some(())).await;
        assert_eq!(henge(&["--peer", &address, "put", "k", "v"]).await.code, Some(0), "{line}");
        kill_process(pid, Signal::HUP).unwrap();
        Endpoint(http.clone()).request("GET", "/doc/k", &[("Host", "proxy")], None).await.assert_status(200, "");
        kill_process(pid, Signal::TERM).unwrap();
        assert_eq!(exit_code(child).await, Some(0), "{line}");
    }
}

#[tokio::test]
async fn a_restart_in_place_survives_an_upgrade_and_skips_one_shot_flags() {
    let folder = Folder::new("deploy-reexec");
    let program = folder.path().join("henge");
    fs::hard_link(PROGRAM, &program).unwrap();
    let mut peer = Peer::new(folder.path(), "peer");
    peer.wrapper = ["sh", "-c", r#"shift; exec "$0" "$@""#, program.to_str().unwrap()].map(Into::into).into();
    peer.serve(&[Frontend::Http]);
    peer.add_flags(&["--quarantine", "--unload-after", "1"]);
    peer.start().await;
    assert_eq!(henge(&["form", "--partitions", "1", "--replicas", "1", &peer.address]).await.code, Some(0));
    let records = folder.path().join("records").display().to_string();
    fs::write(&records, henge(&["gen", "-n", "3000"]).await.stdout).unwrap();
    assert_eq!(cli(&peer, &["load", &records]).await.code, Some(0));
    let is_unloaded = async || peer.http().metrics().await.contains("henge_partitions_unloaded 1\n").then_some(());
    until("an unloaded partition", is_unloaded).await;
    let start = peer.status().await.unwrap().member.generation;

    fs::remove_file(&program).unwrap();
    fs::hard_link(PROGRAM, &program).unwrap();
    // With this marker, a second `--quarantine` would empty the peer.
    fs::write(peer.dir.join("REFUSED"), "an old copy").unwrap();
    // Reading an unloaded partition whose checkpoint file is gone makes the peer restart.
    let files = fs::read_dir(peer.dir.join("checkpoint")).unwrap().flatten();
    fs::remove_file(files.max_by_key(|file| file.metadata().unwrap().len()).unwrap().path()).unwrap();
    cli(&peer, &["get", "k"]).await;
    let status = until("a restart", async || peer.status().await.filter(|status| status.member.generation > start)).await;
    assert_eq!(status.member.keys, 3_000);
}
