//! The life of tokens across restarts, outages and ring changes.

use super::connection::{Connection, Identity, Message, Refusal};
use super::{Site, fails, json_lines, succeeds};
use crate::harness::http::{JSON, Request};
use crate::harness::{Folder, Frontend, Peer, Process, assert_contains, henge, until};
use rustix::process::Signal;
use serde_json::{Value, json};

async fn wait_for_code(site: &Site, token: &str, index: usize, code: i32) {
    until("the token's state", async || (site.as_token(token, index, "ring").await.code == Some(code)).then_some(())).await;
}

#[tokio::test]
async fn a_peer_that_was_down_learns_of_changes_and_restores_no_revoked_token() {
    let mut site = Site::formed("security-outage", 3).await;
    site.token("old", "--rights read").await;
    site.peers[2].kill().await;
    site.peers[1].kill().await;
    site.token("new", "--rights read").await;
    let revoked = succeeds(site.as_token("admin", 0, "token revoke old").await);
    assert_contains(&revoked.stderr, &["not confirmed by peer-2, peer-3"]);
    assert_contains(&site.peers[0].stderr(), &["token revoked token=old by=admin"]);
    site.peers[0].kill().await;

    // Alone, a peer authenticates from its own disk.
    site.start(2).await;
    succeeds(site.as_token("old", 2, "ring").await);
    fails(&site.as_token("new", 2, "ring").await, 4, "unknown or has been revoked");
    std::fs::write(site.peers[1].dir.join("TOKENS"), "damaged").unwrap();
    site.start(1).await;
    wait_for_code(&site, "old", 1, 0).await;
    assert_contains(&site.peers[1].stderr(), &["the token file is corrupt"]);
    site.start(0).await;
    for index in 0..3 {
        wait_for_code(&site, "new", index, 0).await;
        fails(&site.as_token("old", index, "ring").await, 4, "unknown or has been revoked");
    }
    site.assert_nothing_leaked();
}

#[tokio::test]
async fn an_admin_token_changes_the_ring_and_peers_join_or_are_replaced_by_certificate() {
    let mut site = Site::new("security-ring", 3).await;
    site.form(1).await;
    site.token("app", "--rights write").await;
    site.start(1).await;
    fails(&site.as_token("admin", 1, &format!("form {}", site.peers[1].address)).await, 4, "may not act as a peer");
    fails(&site.as_token("admin", 1, "token list").await, 4, "could not verify your token");
    let join = format!("cluster join {} --yes --wait", site.peers[1].address);
    fails(&site.as_token("app", 0, &join).await, 4, "token app has write rights and may not manage members");
    succeeds(site.as_token("admin", 0, &join).await);
    assert_contains(&site.peers[0].stderr(), &["membership change requested by=admin"]);
    std::fs::write(site.path("wrong.token"), "an-unknown-token-text").unwrap();
    fails(&site.as_token("wrong", 1, "ring").await, 4, "unknown or has been revoked");

    let contact = site.peers[0].address.clone();
    site.peers[2].arguments.extend(["--join".into(), contact.clone()]);
    site.start(2).await;
    site.linked(3).await;
    succeeds(site.as_token("admin", 0, "cluster status --wait").await);
    site.peers[1].kill().await;
    std::fs::remove_dir_all(&site.peers[1].dir).unwrap();
    site.peers[1].arguments.extend(["--replace".into(), "peer-2".into(), "--from".into(), contact]);
    site.start(1).await;
    for index in [1, 2] {
        wait_for_code(&site, "app", index, 0).await;
    }
}

#[tokio::test]
async fn the_commands_refuse_mistakes_and_leave_no_token_or_file_behind() {
    let site = Site::formed("security-commands", 1).await;
    let (file, existing) = (site.path("new.token"), site.path("admin.token"));
    for (command, code, reason) in [
        (format!("token create admin --rights read -o {file}"), 4, "exists already"),
        (format!("token create other --rights read -o {existing}"), 4, "choose another name"),
        (format!("token create other --rights admin --prefix a -o {file}"), 2, "cannot be limited"),
        ("token create other --rights read --prefix=".into(), 2, "each of 1 to 128 bytes"),
        ("token create a\nb --rights read".into(), 2, "ASCII letters"),
        ("token create other --rights root".into(), 2, "read, write or admin"),
        ("token revoke other".into(), 1, "no token is named"),
        (format!("token revoke {}", site.read("admin.token").trim()), 2, "not the token"),
    ] {
        fails(&site.as_token("admin", 0, &command).await, code, reason);
    }
    assert!(!std::path::Path::new(&file).exists());
    let created = json_lines(&succeeds(site.as_token("admin", 0, "token create job --rights read --prefix x --json").await).stdout);
    std::fs::write(site.path("job.token"), created[0]["token"].as_str().unwrap()).unwrap();
    fails(&site.as_token("job", 0, "get x1").await, 1, "not found");
    let listed = json_lines(&succeeds(site.as_token("admin", 0, "token list --json").await).stdout);
    assert_eq!(listed.iter().map(|token| token["name"].as_str().unwrap()).collect::<Vec<_>>(), ["admin", "job"]);
    assert!(listed[1]["prefixes"] == serde_json::json!(["x"]) && listed[1].get("token").is_none());
}

/// The fixture must keep opening in every later release.
#[tokio::test]
async fn a_token_file_of_format_1_opens_and_is_enforced_on_an_open_listener() {
    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tokens-1");
    let folder = Folder::new("security-fixture");
    let mut peer = Peer::new(folder.path(), "peer");
    peer.arguments.push("--found".into());
    peer.start().await;
    peer.stop().await;
    std::fs::copy(format!("{FIXTURE}/TOKENS"), peer.dir.join("TOKENS")).unwrap();
    peer.start().await;
    let put = async |token: &str, key: &str| {
        henge(&["put", key, "v", "--peer", &peer.address, "--token-file", &format!("{FIXTURE}/{token}.txt")]).await
    };
    succeeds(put("shop", "cart:1").await);
    fails(&put("shop", "user:1").await, 4, r#"token shop has write rights on keys that start with "cart:" or "order:""#);
    fails(&put("revoked", "cart:1").await, 4, "unknown or has been revoked");
    let created = succeeds(henge(&["token", "create", "x", "--rights", "read", "--peer", &peer.address]).await);
    assert_contains(&created.stderr, &["also serves clients without a token, on --listen"]);

    peer.stop().await;
    let mut newer = std::fs::read(peer.dir.join("TOKENS")).unwrap();
    newer[4] = 3;
    std::fs::write(peer.dir.join("TOKENS"), &newer).unwrap();
    let (code, log) = peer.run_until_exit().await;
    assert!(
        code == Some(4) && log.contains("format version 3") && std::fs::read(peer.dir.join("TOKENS")).unwrap() == newer,
        "{log}"
    );
}

/// The fixture must keep opening in every later release.
#[tokio::test]
async fn a_token_file_of_format_2_opens_with_its_expiries() {
    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tokens-2");
    let folder = Folder::new("security-fixture-2");
    let mut peer = Peer::new(folder.path(), "peer");
    peer.arguments.push("--found".into());
    peer.start().await;
    peer.stop().await;
    std::fs::copy(format!("{FIXTURE}/TOKENS"), peer.dir.join("TOKENS")).unwrap();
    peer.start().await;

    let ring =
        async |token: &str| henge(&["ring", "--peer", &peer.address, "--token-file", &format!("{FIXTURE}/{token}.txt")]).await;
    succeeds(ring("lasting").await);
    succeeds(ring("century").await);
    fails(&ring("expired").await, 4, "has expired");

    let listed = json_lines(&succeeds(henge(&["token", "list", "--json", "--peer", &peer.address]).await).stdout);
    let expiries = Vec::from_iter(listed.iter().map(|token| token["expires_ms"].as_u64()));
    assert_eq!(expiries, [Some(4_952_429_528_623), Some(1_798_829_530_635), None]);
}

#[tokio::test]
async fn a_token_expires_at_every_peer_and_frontend_and_on_open_connections() {
    let site = Site::formed("security-expiry", 2).await;
    let identity = site.identity("brief", "--rights write --ttl 10s").await;
    let mut idle = Connection::open(&site, 1, Frontend::Resp, &identity).unwrap();
    succeeds(site.as_token("brief", 1, "ring").await);

    for index in 0..2 {
        wait_for_code(&site, "brief", index, 4).await;
    }
    for (frontend, line) in [(Frontend::Http, "GET /status"), (Frontend::S3, "GET /")] {
        let reply = Connection::open(&site, 1, frontend, &identity).unwrap().exchange(&Message::Http(Request::new(line)));
        assert!(matches!(reply, Err(Refusal::Unauthenticated(_))), "{reply:?}");
    }
    assert_eq!(idle.drain(), 0);

    assert_contains(&succeeds(site.as_token("admin", 0, "token list").await).stdout, &["expired"]);
    assert_contains(&site.peers[1].stderr(), &["token expired token=brief"]);
    succeeds(site.as_token("admin", 0, "token revoke brief").await);
}

/// Its token cannot read the key that says whether `acme` is a bucket.
#[tokio::test]
async fn a_tenant_deletes_only_its_own_prefix() {
    let site = Site::formed("security-prefix", 1).await;
    site.token("reader", "--rights read --prefix acme/").await;
    site.token("tenant", "--rights write --prefix acme/ --prefix files/mine/").await;
    for key in ["acme/1", "acme/2", "acme2", ".buckets/files", "files/mine/1"] {
        succeeds(site.as_token("admin", 0, &format!("put {key} value")).await);
    }

    fails(&site.as_token("reader", 0, "del --prefix acme/ --yes").await, 4, "permission denied");
    fails(&site.as_token("tenant", 0, "del --prefix acme --yes").await, 4, "permission denied");
    fails(&site.as_token("tenant", 0, "get .buckets/files").await, 4, "permission denied");
    assert_contains(&succeeds(site.as_token("tenant", 0, "del --prefix acme/ --yes").await).stdout, &["deleted 2 keys"]);
    assert_contains(&succeeds(site.as_token("tenant", 0, "del --prefix files/mine/ --yes").await).stdout, &["not those of S3"]);
    assert_eq!(succeeds(site.as_token("admin", 0, "scan").await).stdout, ".buckets/files\nacme2\nfiles/mine/1\n");
}

#[tokio::test]
async fn a_revocation_ends_a_wait_for_changes() {
    let site = Site::formed("security-changes", 1).await;
    let token = site.token("reader", "--rights read --prefix a:").await;
    let post = |body: Value| Message::Http(Request::new("POST /changes").headers(&[JSON]).body(body.to_string()));
    let mut http = Connection::open(&site, 0, Frontend::Http, &Identity::of(&token)).unwrap();
    let mut call = |body| serde_json::from_slice::<Value>(&http.exchange(&post(body)).unwrap()).unwrap();

    // Only the prefix is authorized, so it must cover every key of the request.
    assert_eq!(call(json!({"prefix": "a:", "refresh": ["b:secret"]}))["status"], 400);
    let waiting = post(json!({"prefix": "a:", "cursor": call(json!({"prefix": "a:"}))["cursor"], "wait": 60}));
    http.send(&waiting).unwrap();

    let (ca, token_file) = (site.path("tls/ca.pem"), site.path("reader.token"));
    let arguments = ["watch", "a:", "--peer", &site.peers[0].address, "--tls-ca", &ca, "--token-file", &token_file];
    let mut watch = Process::start(site.folder.path(), "watch", &arguments.map(String::from));
    until("a consumer that has caught up", async || watch.stdout().contains("as_of").then_some(())).await;

    succeeds(site.as_token("admin", 0, "token revoke reader").await);
    let refusal = http.receive(&waiting);
    assert!(matches!(&refusal, Err(Refusal::Denied(text)) if text.contains("revoked")), "{refusal:?}");
    assert_eq!(watch.wait().await.code(), Some(4));
    assert_contains(&watch.stderr(), &["token reader has been revoked"]);
}

#[tokio::test]
async fn a_watch_whose_token_ends_during_an_outage_reads_its_file_again() {
    let mut site = Site::formed("security-renewal", 1).await;
    let [old, new] = [site.token("old", "--rights read").await, site.token("new", "--rights read").await];
    let mut watches = ["renewed", "stale"].map(|name| {
        let (ca, token_file) = (site.path("tls/ca.pem"), site.path(&format!("{name}.token")));
        std::fs::write(&token_file, &old).unwrap();
        let arguments = ["watch", "--peer", &site.peers[0].address, "--tls-ca", &ca, "--token-file", &token_file];
        Process::start(site.folder.path(), name, &arguments.map(String::from))
    });
    for watch in &mut watches {
        until("a consumer that has caught up", async || watch.stdout().contains("as_of").then_some(())).await;
    }

    // They see nothing of the revocation, which ends a token as its expiry does.
    watches.iter_mut().for_each(|watch| watch.signal(Signal::STOP));
    site.peers[0].kill().await;
    site.start(0).await;
    succeeds(site.as_token("admin", 0, "token revoke old").await);
    std::fs::write(site.path("renewed.token"), new).unwrap();
    watches.iter_mut().for_each(|watch| watch.signal(Signal::CONT));

    let [renewed, stale] = &mut watches;
    assert_eq!(stale.wait().await.code(), Some(4));
    assert_contains(&stale.stderr(), &["revoked"]);
    succeeds(site.as_token("admin", 0, "put later 1").await);
    until("an event", async || renewed.stdout().contains("later").then_some(())).await;
}
