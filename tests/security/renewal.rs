//! Replaced certificate files, and the frontends' own certificate.

use super::connection::{Connection, Identity, Message};
use super::{Site, expire_at, fails, json_lines, succeeds};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Frontend, assert_contains, henge, until};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, SystemTime};

/// Points `volume/..data` at copies of `files`, as Kubernetes does. Each pair is a name in the volume and its source.
fn swap(site: &Site, files: &[(&str, &str)]) {
    let (volume, version) = (site.folder.path().join("volume"), format!("..{:x}", rand::random::<u64>()));
    fs::create_dir_all(volume.join(&version)).unwrap();
    for (name, source) in files {
        fs::copy(site.path(source), volume.join(&version).join(name)).unwrap();
        if !volume.join(name).is_symlink() {
            symlink(format!("..data/{name}"), volume.join(name)).unwrap();
        }
    }
    symlink(version, volume.join("..next")).unwrap();
    fs::rename(volume.join("..next"), volume.join("..data")).unwrap();
}

/// True if a client that trusts `ca` completes a handshake.
fn is_trusted(site: &Site, frontend: Frontend, ca: &'static str, certificate: Option<&'static str>) -> bool {
    let identity = Identity { ca, certificate, host: "127.0.0.1", ..Identity::default() };
    Connection::open(site, 0, frontend, &identity).is_ok_and(|mut open| open.send(&Message::Encoded(b"\n".into())).is_ok())
}

async fn logged(site: &Site, text: &str) {
    until(text, async || site.peers[0].stderr().contains(text).then_some(())).await;
}

/// Writes `other-tls/NAME.pem` and its key, as a public CA would issue them.
fn issue_public(site: &Site, name: &str, change: impl FnOnce(&mut CertificateParams)) {
    site.issue_in("other-tls", name, "127.0.0.1", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        change(params);
    });
}

fn frontend_flags(site: &Site, name: &str) -> [String; 2] {
    [("cert", "pem"), ("key", "key")].map(|(flag, extension)| format!("--frontend-tls-{flag}={}.{extension}", site.path(name)))
}

#[tokio::test]
async fn swapped_files_are_reloaded_without_a_signal_and_half_a_pair_changes_nothing() {
    let mut site = Site::new("security-swap", 1).await;
    let mut files = [
        ("tls-ca", "tls/ca.pem"),
        ("tls-cert", "tls/peer.pem"),
        ("tls-key", "tls/peer.key"),
        ("frontend-tls-cert", "tls/peer.pem"),
        ("frontend-tls-key", "tls/peer.key"),
    ];
    swap(&site, &files);
    let flags = files.map(|(flag, _)| format!("--{flag}={}/{flag}", site.path("volume")));
    site.peers[0].arguments = flags.into();
    site.start(0).await;
    let (old, new) = (("tls/ca.pem", Some("tls/peer")), ("other-tls/ca.pem", Some("other-tls/peer")));
    let trusted = |site: &Site, (ca, certificate)| {
        [Frontend::Native, Frontend::Http, Frontend::Resp].map(|frontend| is_trusted(site, frontend, ca, certificate))
    };

    (files[0].1, files[1].1, files[3].1) = ("other-tls/ca.pem", "other-tls/peer.pem", "other-tls/peer.pem");
    swap(&site, &files);
    logged(&site, "error=--tls-key does not belong").await;
    logged(&site, "error=--frontend-tls-key does not belong").await;
    assert_eq!((trusted(&site, old), trusted(&site, new)), ([true; 3], [false; 3]));

    files[4].1 = "other-tls/peer.key";
    swap(&site, &files);
    logged(&site, "reloaded the frontends' TLS files").await;
    assert_eq!((trusted(&site, old), trusted(&site, new)), ([true, false, false], [false, true, true]));

    files[2].1 = "other-tls/peer.key";
    swap(&site, &files);
    logged(&site, "reloaded the TLS files").await;
    assert_eq!((trusted(&site, old), trusted(&site, new)), ([false; 3], [true; 3]));
    assert!(!is_trusted(&site, Frontend::Native, new.0, old.1), "the old CA's peers are refused");
    site.assert_nothing_leaked();
}

#[tokio::test]
async fn the_frontends_present_their_own_certificate_and_report_its_expiry() {
    let mut site = Site::new("security-frontend", 1).await;
    issue_public(&site, "public", |_| {});
    let flags = frontend_flags(&site, "other-tls/public");
    site.peers[0].arguments.extend(flags);
    site.form(1).await;
    for frontend in [Frontend::Http, Frontend::Resp] {
        assert!(is_trusted(&site, frontend, "other-tls/ca.pem", None) && !is_trusted(&site, frontend, "tls/ca.pem", None));
    }
    assert!(!is_trusted(&site, Frontend::Native, "tls/ca.pem", Some("other-tls/peer")), "the frontends' CA makes no peers");
    assert_contains(
        &succeeds(site.as_token("admin", 0, "status").await).stdout,
        &["(1 warning)", "only 1 of 3 replicas", "frontend certificate at 1"],
    );

    let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 5 * 86_400 + 7_200;
    issue_public(&site, "public", expire_at(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)));
    site.peers[0].signal(Signal::HUP);
    logged(&site, "SIGHUP: reloaded the frontends' TLS files").await;
    let status = succeeds(site.as_token("admin", 0, "status --wide").await).stdout;
    assert_contains(
        &status,
        &["DEGRADED (2 warnings)", "its frontend certificate expires in 5 d", "first certificate expires in 5 d"],
    );
    let status = json_lines(&succeeds(site.as_token("admin", 0, "status --json").await).stdout);
    assert_eq!(status[0]["security"]["frontend_certificate"]["not_after"], seconds);
    let admin = Identity { ca: "other-tls/ca.pem", host: "127.0.0.1", ..Identity::of(site.read("admin.token").trim()) };
    let metrics = Connection::open(&site, 0, Frontend::Http, &admin).unwrap().get("/metrics");
    assert_contains(&metrics, &[&format!("{{certificate=\"frontend\"}} {seconds}")]);
}

#[tokio::test]
async fn a_frontend_certificate_needs_no_tls_between_peers_and_implies_tokens() {
    let mut site = Site::new("security-frontend-only", 1).await;
    issue_public(&site, "public", |_| {});
    let flags = frontend_flags(&site, "other-tls/public");
    site.peers[0].arguments = flags.to_vec();
    site.peers[0].add_flags(&["--found", "--insecure", "--http-advertise=db.example:1"]);
    site.start(0).await;
    assert_contains(&site.peers[0].stderr(), &["--listen listener is unprotected", "does not name its advertised address"]);
    assert!(!site.peers[0].stderr().contains("--http listener is unprotected"));
    let token = succeeds(site.run(0, "token create app --rights read", &[]).await).stdout;
    let ping = |identity: Identity| {
        let identity = Identity { ca: "other-tls/ca.pem", host: "127.0.0.1", ..identity };
        Connection::open(&site, 0, Frontend::Resp, &identity).unwrap().call(b"GET k\r\n")
    };
    assert!(ping(Identity::of(token.trim())).is_ok() && ping(Identity::default()).is_err());
    let plaintext = run(command("curl").args(["-s", site.peers[0].address_of(Frontend::Http)])).await;
    assert_contains(&plaintext.stdout, &["this port requires TLS"]);
}

#[tokio::test]
async fn config_check_rejects_a_frontend_certificate_that_no_client_would_accept() {
    let site = Site::new("security-frontend-check", 0).await;
    issue_public(&site, "public", |_| {});
    issue_public(&site, "expired", expire_at(SystemTime::now() - Duration::from_secs(60)));
    issue_public(&site, "early", |params| params.not_before = rcgen::date_time_ymd(4000, 1, 1));
    issue_public(&site, "client", |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    fs::write(site.path("other-tls/secret"), "a secret that the peers share").unwrap();
    for (certificate, key, extra, reason) in [
        ("public.pem", "public.key", "secret-file = 'secret'", ""),
        ("public.pem", "public.key", "", "at the native port"),
        ("public.pem", "public.key", "tls-optional = true", "--insecure"),
        ("public.pem", "public.key", "require-token = false", "--insecure"),
        ("expired.pem", "expired.key", "", "has expired"),
        ("early.pem", "early.key", "", "not valid yet"),
        ("client.pem", "client.key", "", "serverAuth"),
        ("public.pem", "client.key", "", "--frontend-tls-key does not belong"),
        ("public.key", "public.key", "", "--frontend-tls-cert has no valid"),
        ("public.pem", "public.pem", "", "--frontend-tls-key has no unencrypted"),
    ] {
        let config = format!("dir = 'data'\nhttp = '0.0.0.0:1'\nfrontend-tls-cert = '{certificate}'\n{extra}");
        fs::write(site.path("other-tls/henge.toml"), config).unwrap();
        let mut check = command(PROGRAM);
        check.current_dir(site.path("other-tls")).env("HENGE_FRONTEND_TLS_KEY", key).args(["config", "check", "henge.toml"]);
        fails(&run(&mut check).await, if reason.is_empty() { 0 } else { 2 }, reason);
    }
    let config = site.path("other-tls/henge.toml");
    fails(&henge(&["config", "check", &config]).await, 2, "need each other");
}
