//! Compatibility with release 0.2.0, at commit 0969e6e.

pub mod contents;
mod files;
mod program;
mod types;

use crate::harness::{Cluster, Folder, Peer, henge, until};

#[tokio::test]
async fn a_program_written_against_the_release_compiles_and_runs() {
    let cluster = Cluster::formed("compat-0.2-program", 3).await;
    // Spawned, because users rely on the futures being `Send`.
    tokio::spawn(program::run(cluster.addresses())).await.unwrap();
    cluster.check_events();
}

#[tokio::test]
async fn a_program_written_against_the_release_uses_tls_secrets_and_tokens() {
    let folder = Folder::new("compat-0.2-security");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let issued = henge(&["tls", "init", "--dir", &path(""), "peer,127.0.0.1"]).await;
    assert_eq!(issued.code, Some(0), "{issued:?}");
    std::fs::write(path("secret"), program::SECRET).unwrap();
    let files = [("--tls-ca", "ca.pem"), ("--tls-cert", "peer.pem"), ("--tls-key", "peer.key"), ("--secret-file", "secret")];
    let mut peer = Peer::new(folder.path(), "peer");
    peer.arguments = files.iter().flat_map(|(flag, name)| [flag.to_string(), path(name)]).chain(["--found".into()]).collect();
    peer.launch();
    let [ca, certificate, key, _] = files.map(|(_, name)| std::fs::read(path(name)).unwrap());
    until("a formed peer", async || {
        assert!(peer.is_running(), "{}", peer.stderr());
        henge::connect(&peer.address).tls(&ca).secret(program::SECRET).await.ok()?.get("any").await.ok()
    })
    .await;
    program::run_secured(&peer.address, &ca, &certificate, &key).await;
}
