//! Certificates: mistakes, renewal, expiry, and clients that never finish a handshake.

use super::connection::{Connection, Identity, Message};
use super::{Site, expire_at, fails, json_lines, succeeds};
use crate::harness::http::Request;
use crate::harness::process::{command, run};
use crate::harness::{Frontend, TIMEOUT, assert_contains, henge, machine, tools, until};
use henge::unstable::limits::TLS_HANDSHAKE_BYTES_MAX;
use rcgen::ExtendedKeyUsagePurpose;
use rustix::process::Signal;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

fn listeners(site: &Site) -> [String; 3] {
    [Frontend::Native, Frontend::Http, Frontend::Resp].map(|frontend| site.peers[0].address_of(frontend).to_string())
}

/// Sends SIGHUP, and returns true if the peer took the files.
async fn reload(site: &mut Site) -> bool {
    let before = site.peers[0].stderr().len();
    site.peers[0].signal(Signal::HUP);
    until("a reload", async || {
        site.peers[0].stderr()[before..].split_once("SIGHUP: ").map(|(_, rest)| rest.starts_with("reloaded"))
    })
    .await
}

#[tokio::test]
async fn a_peer_refuses_to_start_with_files_that_others_would_reject() {
    let mut site = Site::new("security-files", 1).await;
    site.issue("expired", "127.0.0.1", expire_at(SystemTime::now() - Duration::from_secs(60)));
    site.issue("misnamed", "other.example", |_| {});
    site.issue("server", "127.0.0.1", |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    for (ca, certificate, key, reason) in [
        ("tls/ca.pem", "tls/expired.pem", "tls/expired.key", "has expired"),
        ("tls/ca.pem", "tls/misnamed.pem", "tls/misnamed.key", "not valid for the name 127.0.0.1"),
        ("tls/ca.pem", "tls/server.pem", "tls/server.key", "both serverAuth and clientAuth"),
        ("tls/ca.pem", "other-tls/peer.pem", "other-tls/peer.key", "not issued by a CA in --tls-ca"),
        ("tls/ca.pem", "tls/peer.pem", "tls/server.key", "does not belong"),
        ("tls/ca.pem", "tls/peer.key", "tls/peer.pem", "--tls-cert has no valid BEGIN CERTIFICATE"),
        ("tls/ca.pem", "tls/peer.pem", "tls/peer.pem", "--tls-key has no unencrypted"),
        ("tls/none.pem", "tls/peer.pem", "tls/peer.key", "cannot read"),
        ("/dev/zero", "tls/peer.pem", "tls/peer.key", "exceeds"),
    ] {
        let files = [("--tls-ca", ca), ("--tls-cert", certificate), ("--tls-key", key)];
        site.peers[0].arguments = files.iter().flat_map(|(flag, file)| [flag.to_string(), site.path(file)]).collect();
        let (code, log) = site.peers[0].run_until_exit().await;
        assert!(code == Some(2) && log.contains(reason) && !site.peers[0].dir.exists(), "{reason}: {code:?} {log}");
    }
    site.assert_nothing_leaked();
}

#[tokio::test]
async fn listening_off_loopback_needs_tls_and_tokens_instead_of_insecure() {
    let site = Site::new("security-config", 1).await;
    let [dir, ca, certificate, key] = ["data", "tls/ca.pem", "tls/peer.pem", "tls/peer.key"].map(|name| site.path(name));
    let base = format!(
        "dir = {dir:?}\ntls-ca = {ca:?}\ntls-cert = {certificate:?}\ntls-key = {key:?}\nlisten = '0.0.0.0:1'\nadvertise = 'peer:1'\n\
         http = '0.0.0.0:2'\nresp = '0.0.0.0:3'\n"
    );
    for (extra, reason) in [("", ""), ("require-token = false", "--insecure"), ("tls-optional = true", "--secret-file")] {
        std::fs::write(site.path("henge.toml"), format!("{base}{extra}")).unwrap();
        fails(&henge(&["config", "check", &site.path("henge.toml")]).await, if reason.is_empty() { 0 } else { 2 }, reason);
    }
}

#[tokio::test]
async fn tls_init_keeps_its_ca_and_overwrites_only_on_request() {
    let site = Site::new("security-init", 0).await;
    let (dir, ca, certificate) = (site.path("tls"), site.read("tls/ca.pem"), site.read("tls/peer.pem"));
    fails(&henge(&["tls", "init", "--dir", &dir, "new", "peer"]).await, 4, "--renew");
    assert!(!site.folder.path().join("tls/new.pem").exists());
    for invalid in ["db:7401", "../db", "ca", "a,,b", "a b"] {
        fails(&henge(&["tls", "init", "--dir", &dir, invalid]).await, 2, invalid);
    }
    succeeds(henge(&["tls", "init", "--dir", &dir, "--renew", "peer", "*.db.example,10.0.0.1", "[fd00::1]"]).await);
    assert!(site.read("tls/ca.pem") == ca && site.read("tls/peer.pem") != certificate);
    for key in ["ca", "peer", "wildcard.db.example", "fd00--1"] {
        assert_eq!(std::fs::metadata(site.path(&format!("tls/{key}.key"))).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[tokio::test]
async fn certificates_are_reloaded_and_their_expiry_is_reported_and_enforced() {
    machine::reserve_a_core();
    let mut site = Site::formed("security-reload", 1).await;
    let admin = Identity::of(site.read("admin.token").trim());
    let mut open = Connection::open(&site, 0, Frontend::Http, &admin).unwrap();
    open.get("/healthz");
    std::fs::write(site.path("tls/peer.key"), "truncated").unwrap();
    assert!(!reload(&mut site).await);
    let status = succeeds(site.as_token("admin", 0, "status").await).stdout;
    assert_contains(&status, &["Health: DEGRADED (1 warning)", "only 1 of 3 replicas", "TLS: "]);
    // It is 730 days only in the second of issue.
    assert!(status.contains("expires in 729 d") || status.contains("expires in 730 d"), "{status}");

    let expiry =
        SystemTime::UNIX_EPOCH + Duration::from_secs(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 5 * 86_400 + 7_200);
    let seconds = expiry.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    site.issue("peer", "127.0.0.1", expire_at(expiry));
    assert!(reload(&mut site).await);
    assert_contains(
        &succeeds(site.as_token("admin", 0, "status").await).stdout,
        &["DEGRADED (2 warnings)", "certificate expires in 5 d", "replace the file"],
    );
    let status = json_lines(&succeeds(site.as_token("admin", 0, "status --json").await).stdout);
    assert_eq!(status[0]["security"]["tls"]["certificate"]["not_after"], seconds);
    assert_contains(
        &open.get("/metrics"),
        &[&format!("henge_tls_certificate_expiry_timestamp_seconds{{certificate=\"peer\"}} {seconds}")],
    );
    assert_contains(&open.get("/status"), &[&format!("\"not_after\":{seconds}")]);
    for frontend in [Frontend::Native, Frontend::Http, Frontend::Resp] {
        // The new certificate lacks the name `localhost`.
        let opens = |host| {
            Connection::open(&site, 0, frontend, &Identity { host, ..admin.clone() })
                .and_then(|mut open| Ok(open.send(&Message::Encoded(b"\n".into()))?))
                .is_ok()
        };
        assert!(opens("127.0.0.1") && !opens("localhost"));
    }

    let (misnamed, token) = (site.peers[0].address.replace("127.0.0.1", "localhost"), site.path("admin.token"));
    let status =
        async |address: &str, ca: &str| henge(&["status", "--peer", address, "--token-file", &token, "--tls-ca", ca]).await;
    fails(&status(&misnamed, &site.path("tls/ca.pem")).await, 4, "its certificate is not valid for the name localhost");
    fails(&status(&site.peers[0].address, &site.path("other-tls/ca.pem")).await, 4, "not issued by a CA in --tls-ca");
    // A peer takes only a valid certificate, so this one must outlast the reload.
    until("a short-lived certificate", async || {
        let expiry = UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed().unwrap().as_secs() + 3);
        site.issue("peer", "127.0.0.1", expire_at(expiry));
        let is_taken = reload(&mut site).await;
        if !is_taken {
            assert!(SystemTime::now() >= expiry, "a valid certificate was refused");
            tools::skip_as_too_slow("a certificate expired during its reload, so its refusal is not checked");
        }
        is_taken.then_some(())
    })
    .await;
    let refused =
        until("its expiry", async || Some(site.as_token("admin", 0, "status").await).filter(|output| output.code == Some(4))).await;
    fails(&refused, 4, "its certificate has expired");
}

#[tokio::test]
async fn plaintext_is_refused_and_unfinished_handshakes_are_bounded() {
    let site = Site::formed("security-handshakes", 1).await;
    let send = |address: &String, bytes: &[u8]| {
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.write_all(bytes).unwrap();
        socket
    };
    let response = |mut socket: TcpStream| {
        let mut response = Vec::new();
        socket.read_to_end(&mut response).expect("the peer closes the connection");
        String::from_utf8_lossy(&response).into_owned()
    };
    let [_, http, resp] = listeners(&site);
    fails(&site.run(0, "status", &[]).await, 4, "this peer requires TLS");
    assert!(
        response(send(&http, &Request::new("GET /healthz").encode()))
            .ends_with("37\r\nConnection: close\r\n\r\nthis port requires TLS: use https://\n")
    );
    assert_contains(&response(send(&resp, b"PING\r\n")), &["-ERR this port requires TLS"]);

    // Full records of a handshake message that announces 60,000 bytes.
    let mut record = [&b"\x16\x03\x01\x40\x00\x01\x00\xea\x60"[..], &[0; 0x4000 - 4]].concat().repeat(3);
    record.truncate(TLS_HANDSHAKE_BYTES_MAX + 100);
    let stalled: Vec<_> =
        listeners(&site).iter().flat_map(|address| [&b""[..], &record[..9], &record].map(|bytes| send(address, bytes))).collect();
    succeeds(site.as_token("admin", 0, "put k v").await);
    stalled.into_iter().for_each(|socket| assert_eq!(response(socket), ""));
    assert_contains(&site.peers[0].stderr(), &[&format!("the handshake exceeds {TLS_HANDSHAKE_BYTES_MAX} bytes")]);
}

#[tokio::test]
async fn export_backup_and_restore_stay_within_a_tokens_rights() {
    let site = Site::formed("security-export", 1).await;
    site.token("reader", "--rights read --prefix a:").await;
    for key in ["a:1", "b:1"] {
        succeeds(site.as_token("admin", 0, &format!(r#"put {key} {{"n":1}}"#)).await);
    }
    assert_eq!(succeeds(site.as_token("reader", 0, "export --prefix a:").await).stdout, "{\"key\":\"a:1\",\"value\":{\"n\":1}}\n");
    fails(&site.as_token("reader", 0, "export").await, 4, "may not list all keys");

    let (part, whole) = (site.path("part.henge"), site.path("whole.henge"));
    fails(&site.as_token("reader", 0, &format!("backup {part}")).await, 4, "may not list all keys");
    succeeds(site.as_token("reader", 0, &format!("backup {part} --prefix a:")).await);
    succeeds(site.as_token("admin", 0, &format!("backup {whole}")).await);
    for key in ["a:1", "b:1"] {
        succeeds(site.as_token("admin", 0, &format!("del {key}")).await);
    }
    fails(&site.as_token("reader", 0, &format!("restore {part}")).await, 4, "permission denied");
    assert_eq!(succeeds(site.as_token("admin", 0, "scan").await).stdout, "");
    site.token("writer", "--rights write --prefix a:").await;
    fails(&site.as_token("writer", 0, &format!("restore {whole}")).await, 4, "permission denied");
    succeeds(site.as_token("writer", 0, &format!("restore {whole} --prefix a:")).await);
    assert_eq!(succeeds(site.as_token("admin", 0, "scan").await).stdout, "a:1\n");
}

#[tokio::test]
async fn the_rust_client_and_redis_py_use_tls_and_tokens() {
    let site = Site::formed("security-clients", 2).await;
    let token = site.token("app", "--rights write --prefix a:").await;
    let db = henge::connect(&site.peers[0].address).tls(site.read("tls/ca.pem")).token(&token).await.unwrap();
    let large: Vec<u8> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
    db.put_stream("a:large", std::io::Cursor::new(large.clone())).await.unwrap();
    let mut copy = Vec::new();
    tokio::io::copy(&mut db.get_stream("a:large").await.unwrap().unwrap(), &mut copy).await.unwrap();
    assert!(copy == large);
    assert!(db.put("b:k", "v").await.unwrap_err().is_permission_denied());
    assert!(db.put_stream("b:k", std::io::Cursor::new(large)).await.unwrap_err().is_permission_denied());
    assert!(matches!(henge::connect(&site.peers[0].address).tls("no PEM").await, Err(henge::Error::Tls(_))));

    if tools::available("python3", &["-c", "import redis"]) {
        let url = format!("rediss://app:{token}@{}?ssl_ca_certs={}", site.peers[1].resp(), site.path("tls/ca.pem"));
        let script = "import sys, redis\nr = redis.from_url(sys.argv[1])\np = r.pipeline(transaction=False)\n\
            for i in range(100): p.set(f'a:{i}', 'x' * 50000).get(f'a:{i}')\n\
            print(p.execute() == [True, b'x' * 50000] * 100, len(r.get('a:large')), r.client_list()[0]['user'])\n\
            try: r.get('b:k')\nexcept redis.exceptions.NoPermissionError: print('denied')";
        assert_eq!(succeeds(run(command("python3").args(["-c", script, &url])).await).stdout, "True 3000000 app\ndenied\n");
    }
}
