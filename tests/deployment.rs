//! Running peers as operators do: options, volumes, signals, standard streams and the files in docs/deploy.

mod activity;
mod data_dir;
mod files;
#[cfg(target_os = "linux")]
mod haproxy;
mod health;
#[cfg(target_os = "linux")]
mod link_local;
#[cfg(target_os = "linux")]
mod linux;
mod lost_disk;
mod operator;
mod options;
mod process;
mod release;
mod saved_files;

use crate::harness::process::CommandOutput;
use crate::harness::{Folder, Peer, henge, until};

/// A running cluster of one peer in which `k` is `v`.
async fn single_peer(folder: &Folder, configure: impl FnOnce(&mut Peer)) -> Peer {
    let mut peer = Peer::new(folder.path(), "peer");
    peer.arguments = vec!["--found".into()];
    configure(&mut peer);
    peer.start().await;
    let put = cli(&peer, &["put", "k", "v"]).await;
    assert_eq!(put.code, Some(0), "{put:?}");
    peer
}

async fn cli(peer: &Peer, arguments: &[&str]) -> CommandOutput {
    henge(&[&["--peer", &peer.address], arguments].concat()).await
}

async fn assert_has_key(peer: &Peer) {
    let get = cli(peer, &["get", "k"]).await;
    assert_eq!(get.stdout, "v\n", "{get:?}");
}

/// Waits until the output of `henge status` at a peer contains `text`, and returns it.
async fn status_containing(peer: &Peer, text: &str) -> String {
    until(text, async || Some(cli(peer, &["status", "--wide"]).await.stdout).filter(|status| status.contains(text))).await
}
