//! Moves a serving cluster to TLS, and then to a new secret, by rolling restarts.

use super::{Site, fails, succeeds};
use crate::harness::{assert_contains, until};

/// Restarts the peers one by one with these flags. After each, every peer must reach all the others.
async fn roll(site: &mut Site, flags: &[&[String]], client: &[&[String]]) {
    for index in 0..site.peers.len() {
        assert!(site.peers[index].stop().await.success());
        site.peers[index].arguments = flags.concat();
        site.start(index).await;
        until("all links", async || {
            let status = site.run(index, "status --json", &client.concat()).await;
            (status.stdout.matches(r#""up":true"#).count() == 6).then_some(())
        })
        .await;
        succeeds(site.run(index, "incr restarts -w all", &client.concat()).await);
    }
}

fn last_run(site: &Site) -> String {
    site.peers[0].stderr().rsplit(" stopped\n").next().unwrap().to_string()
}

#[tokio::test]
async fn a_plaintext_cluster_moves_to_tls_and_rotates_its_secret() {
    let mut site = Site::new("security-rollout", 3).await;
    let flag = |flag: &str, file: &str| [flag.to_string(), site.path(file)];
    let (old, new, retired) =
        (flag("--secret-file", "old.secret"), flag("--secret-file", "new.secret"), flag("--old-secret-file", "old.secret"));
    let (ca, token, client_token) =
        (flag("--tls-ca", "tls/ca.pem"), flag("--token-file", "app.token"), flag("--client-token-file", "file.token"));
    let (tls, from_file) = (site.peer_flags(), flag("--token-file", "file.token"));
    for file in ["old.secret", "new.secret", "file.token"] {
        std::fs::write(site.path(file), format!("the-contents-of-{file}")).unwrap();
    }
    for index in 0..3 {
        site.peers[index].arguments = old.to_vec();
        site.start(index).await;
    }
    let addresses: Vec<_> = site.peers.iter().map(|peer| peer.address.as_str()).collect();
    succeeds(site.run(0, &format!("form --partitions 8 {}", addresses.join(" ")), &old).await);
    let unprotected = [
        "--listen listener is unprotected: it accepts unencrypted connections;",
        "--http listener is unprotected",
        "--resp listener",
    ];
    assert_contains(&last_run(&site), &unprotected);
    fails(&site.run(0, "status", &[&old[..], &ca].concat()).await, 4, "it answered in plaintext");

    roll(&mut site, &[&old, &tls, &["--tls-optional".into()]], &[&old]).await;
    assert_contains(&last_run(&site), &unprotected);
    succeeds(site.run(0, &format!("token create app --rights write -o {}", token[1]), &old).await);
    roll(&mut site, &[&old, &tls], &[&ca, &token]).await;
    assert!(!last_run(&site).contains("unprotected"));
    fails(&site.run(0, "status", &old).await, 4, "requires TLS");
    // Each of a peer's credentials is too little without the other.
    fails(&site.run(0, "status", &tls).await, 4, "this peer has a secret and you gave none");
    succeeds(site.run(0, "token list", &[&old[..], &ca].concat()).await);

    roll(&mut site, &[&new, &retired, &tls], &[&ca, &old]).await;
    roll(&mut site, &[&new, &tls, &client_token], &[&ca, &new]).await;
    fails(&site.run(0, "status", &[&old[..], &ca].concat()).await, 4, "does not match");
    assert_eq!(succeeds(site.run(0, "get restarts", &[&from_file[..], &ca].concat()).await).stdout, "12\n");
    fails(&site.run(0, "token list", &[&from_file[..], &ca].concat()).await, 4, "may not manage");
    site.assert_nothing_leaked();
}
