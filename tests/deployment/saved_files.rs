//! Secrets, tokens, certificates and configurations, as editors and shells save them.

use crate::harness::process::{CommandOutput, PROGRAM, command, run};
use crate::harness::{Folder, Peer, assert_contains, until};
use henge::client::{Client, Options, Secret};
use std::fs;

/// Two lines, as `base64` writes a long one.
const SECRET: &str = "dGhlIGZpcnN0IGxpbmU\nYW5kIHRoZSBzZWNvbmQ=\n";

fn saved_forms(text: &str) -> [Vec<u8>; 5] {
    let windows = format!("{}\r\n \r\n", text.replace('\n', "\r\n"));
    let marked = format!("\u{feff}{windows}");
    [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.replace('\n', "\r").into(),
        marked.into(),
        windows.into(),
    ]
}

async fn henge_in(folder: &Folder, line: &str) -> CommandOutput {
    run(command(PROGRAM).current_dir(folder.path()).args(line.split(' '))).await
}

#[tokio::test]
async fn every_small_file_means_the_same_however_it_was_saved() {
    let folder = Folder::new("deploy-saved");
    let path = |name: &str| folder.path().join(name);
    assert_eq!(henge_in(&folder, "tls init --dir . peer").await.code, Some(0));

    let mut peer = Peer::new(folder.path(), "peer");
    let config = format!(
        "listen = '{}'\nsecret-file = 'secret'\nclient-token-file = 'token'\ntls-ca = 'ca.pem'\ntls-cert = 'peer.pem'\n\
         tls-key = 'peer.key'\ns3-access-key = 'files'\ns3-secret-key-file = 'token'\n",
        peer.address
    );
    for (name, text) in [("secret", SECRET), ("token", "correct-horse-battery\n"), ("henge.toml", &config), ("keys", "age int\n")] {
        fs::write(path(name), text).unwrap();
    }
    peer.wrapper = ["env", "-C", folder.path().to_str().unwrap()].map(String::from).into();
    peer.add_flags(&["--config", "henge.toml"]);
    peer.launch();
    until("a ready peer", async || peer.stderr().contains(" ready ").then_some(())).await;

    // The peer has read the plain files, and the commands read the others.
    let names = ["secret", "token", "henge.toml", "keys", "ca.pem", "ca.key", "peer.pem", "peer.key"];
    let files = names.map(|name| (name, saved_forms(&fs::read_to_string(path(name)).unwrap())));
    let status = format!("status --peer {} --tls-ca ca.pem --token-file token", peer.address);
    let lines =
        ["health --config henge.toml", "config --config henge.toml", &status, "gen --keys keys", "tls init --dir . --renew db"];
    for form in 0..files[0].1.len() {
        for (name, forms) in &files {
            fs::write(path(name), &forms[form]).unwrap();
        }
        for line in lines {
            let output = henge_in(&folder, line).await;
            assert_eq!(output.code, Some(0), "form {form}, {line}: {output:?}");
        }
    }

    fs::write(path("henge.toml"), b"dir = 'data'\nzone = 'Z\xfcrich'\n").unwrap();
    assert_contains(&henge_in(&folder, "config check henge.toml").await.stderr, &["line 2 is not valid UTF-8"]);
}

/// Peers and programs of release 0.4.0 use all bytes of the file.
#[tokio::test]
async fn a_secret_is_also_accepted_as_earlier_releases_read_its_file() {
    let folder = Folder::new("deploy-saved-secret");
    let [utf16, ..] = saved_forms(SECRET);
    let binary = b"\xff\xfe\r\n, an odd number of random bytes".to_vec();
    for (contents, secrets) in [(&utf16, vec![&utf16[..], SECRET.as_bytes()]), (&binary, vec![&binary[..]])] {
        let file = folder.path().join("secret");
        fs::write(&file, contents).unwrap();
        let mut peer = Peer::new(folder.path(), "peer");
        peer.add_flags(&["--secret-file", file.to_str().unwrap()]);
        peer.launch();

        for secret in secrets {
            let options = Options { secret: Some(Secret::new(secret).unwrap()), ..Options::default() };
            until("a connection", async || Client::connect(std::slice::from_ref(&peer.address), options.clone()).await.ok()).await;
        }
        peer.stop().await;
    }
}

#[tokio::test]
async fn during_a_rotation_both_secrets_are_read_as_earlier_releases_do() {
    let folder = Folder::new("deploy-saved-rotation");
    let mut peer = Peer::new(folder.path(), "peer");
    let files = [("--secret-file", format!("\u{feff}{SECRET}")), ("--old-secret-file", format!("\u{feff}old {SECRET}"))];
    for (flag, contents) in &files {
        let file = folder.path().join(&flag[2..]);
        fs::write(&file, contents).unwrap();
        peer.add_flags(&[flag, file.to_str().unwrap()]);
    }
    peer.launch();

    for (_, contents) in &files {
        let options = Options { secret: Some(Secret::new(contents.as_bytes()).unwrap()), ..Options::default() };
        until("a connection", async || Client::connect(std::slice::from_ref(&peer.address), options.clone()).await.ok()).await;
    }
}
