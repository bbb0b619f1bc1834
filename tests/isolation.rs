//! Long-running commands of the CLI, while every peer is restarted in turn.

use crate::harness::process::{PROGRAM, command};
use crate::harness::{Cluster, write};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

const KEYS: usize = 9_000;
const OBJECT_BYTES: usize = 24 << 20;

/// Each command has more output than a pipe holds, so it cannot end before that is read.
#[tokio::test]
async fn scans_exports_backups_and_downloads_continue_after_a_rolling_restart() {
    let mut cluster = Cluster::formed("rolling-commands", 3).await;
    write(&cluster.client().await, 0..KEYS).await;
    let (file, peers) = (cluster.folder.path().join("object"), cluster.addresses().join(","));
    std::fs::write(&file, Vec::from_iter((0..OBJECT_BYTES / 8).flat_map(|_| rand::random::<[u8; 8]>()))).unwrap();
    let start = |line: &str| {
        let mut command = Command::from(command(PROGRAM));
        command.kill_on_drop(true);
        command.args(line.split(' ')).env("HENGE_PEER", &peers).current_dir(file.parent().unwrap());
        command.stdout(std::process::Stdio::piped()).spawn().unwrap()
    };
    assert!(start("put a-file --file object").wait().await.unwrap().success());
    let mut running = ["scan document: --values", "export --prefix document:", "backup -", "get a-file"].map(start);
    let mut outputs = Vec::new();
    for child in &mut running {
        outputs.push(vec![child.stdout.as_mut().unwrap().read_u8().await.unwrap()]);
    }
    let finish = async {
        for (child, output) in running.iter_mut().zip(&mut outputs) {
            let mut stdout = child.stdout.take().unwrap();
            stdout.read_to_end(output).await.unwrap();
            assert!(child.wait().await.unwrap().success());
        }
    };
    cluster.restart_all().await;
    // The second time, the commands run meanwhile.
    tokio::join!(finish, cluster.restart_all());
    let lines = |output: &[u8]| output.iter().filter(|byte| **byte == b'\n').count();
    assert_eq!([lines(&outputs[0]), lines(&outputs[1])], [KEYS; 2]);
    assert!(outputs[2].len() > OBJECT_BYTES && outputs[3] == std::fs::read(&file).unwrap());
}

#[tokio::test]
async fn the_upload_of_a_file_starts_over_when_its_peer_is_killed() {
    let mut cluster = Cluster::formed("interrupted-upload", 3).await;
    let (file, peers) = (cluster.folder.path().join("object"), cluster.addresses());
    std::fs::write(&file, vec![7; 4 * OBJECT_BYTES]).unwrap();
    let log_bytes = async |cluster: &Cluster| cluster.peers[0].status().await.map_or(0, |status| status.member.log_bytes);
    let before = log_bytes(&cluster).await;
    let mut put = Command::from(command(PROGRAM));
    put.kill_on_drop(true);
    put.args(["put", "a-file", "--peer", &peers.join(","), "--file"]).arg(&file);
    let put = put.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn().unwrap();
    crate::harness::until("the first chunks", async || (log_bytes(&cluster).await > before + (4 << 20)).then_some(())).await;
    cluster.peers.iter_mut().for_each(|peer| peer.signal(rustix::process::Signal::STOP));
    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    cluster.start().await;
    let output = put.wait_with_output().await.unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains("starting over"), "{output:?}");
    let stored = Command::from(command(PROGRAM)).args(["get", "a-file", "--peer", &peers.join(",")]).output().await.unwrap();
    assert!(stored.stdout == vec![7; 4 * OBJECT_BYTES]);
}
