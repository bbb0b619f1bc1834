//! A wrong clock on the machine of a command, or on that of the Redis that it reads, neither drops nor shortens a key.

use super::servers::Servers;
use super::{assert_replies, last_reply};
use crate::harness::{Frontend, assert_contains, tools};
use std::time::UNIX_EPOCH;

const PORTS: [(Frontend, &str); 2] = [(Frontend::Resp, ""), (Frontend::Serial, "--serial")];

/// The variables that move the clock of a process. `None` if libfaketime is missing.
fn clock_variables(offset: &str) -> Option<String> {
    let mut libraries = std::fs::read_dir("/usr/lib").unwrap().flatten().map(|dir| dir.path().join("faketime/libfaketime.so.1"));
    let Some(library) = libraries.find(|path| path.exists()) else {
        tools::skip("libfaketime is not installed");
        return None;
    };
    Some(format!("LD_PRELOAD={} FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1", library.display()))
}

/// Asserts that a key has most of its 900 seconds left, and deletes it.
async fn take_key(servers: &Servers, port: Frontend, key: &str) {
    let mut henge = servers.connect(port).await;
    let ttl: i64 = henge.call(&format!("TTL {key}")).await[1..].parse().unwrap();
    assert!((700..=905).contains(&ttl), "{key} at {port:?}: {ttl}");
    henge.call(&format!("DEL {key}")).await;
}

#[tokio::test]
async fn a_machine_that_is_ahead_loads_and_verifies_every_key() {
    let Some(ahead) = clock_variables("+1h") else { return };
    let Some(servers) = Servers::start("operator-clock-load").await else { return };
    servers.shell("redis SET session v EX 900; redis SAVE", 0).await;

    for source in ["$URL", "dump.rdb"] {
        let load = format!("{ahead} henge load {source}");
        assert_contains(&servers.shell(&format!("{load} --dry-run --json"), 0).await.stdout, &["\"expired\":0"]);
        for (port, flag) in PORTS {
            servers.shell(&format!("{load} {flag} --verify"), 4).await;
            servers.shell(&format!("{load} {flag}; {load} {flag} --verify"), 0).await;
            take_key(&servers, port, "session").await;
        }
    }

    servers.shell(&format!("henge load $URL; {ahead} henge export --sharded >lines; henge del session"), 0).await;
    servers.shell(&format!("{ahead} henge load lines --verify"), 4).await;
    servers.shell(&format!("{ahead} henge load lines"), 0).await;
    take_key(&servers, Frontend::Resp, "session").await;
}

#[tokio::test]
async fn a_machine_that_is_ahead_backs_up_and_restores_every_key() {
    let Some(ahead) = clock_variables("+1h") else { return };
    let Some(mut servers) = Servers::start("operator-clock-backup").await else { return };
    let keys = [(Frontend::Resp, "small", 1), (Frontend::Resp, "object", 1_100_000), (Frontend::Serial, "job", 1)];
    for (port, key, bytes) in keys {
        last_reply(&mut servers.connect(port).await, &format!("SET {key} {} EX 900", "x".repeat(bytes))).await;
    }

    servers.shell(&format!("{ahead} henge backup online"), 0).await;
    servers.cluster.peers[0].stop().await;
    servers.shell(&format!("{ahead} henge backup offline --from-dir ."), 0).await;
    servers.cluster.peers[0].start().await;

    for (port, _) in PORTS {
        servers.connect(port).await.call("FLUSHDB").await;
    }
    for backup in ["online", "offline"] {
        assert_contains(&servers.shell(&format!("{ahead} henge restore {backup}"), 0).await.stdout, &["3 created"]);
        for (port, key, _) in keys {
            take_key(&servers, port, key).await;
        }
    }
}

#[tokio::test]
async fn a_machine_that_is_behind_shortens_no_ttl_and_deletes_no_key() {
    let Some(behind) = clock_variables("-1h") else { return };
    let Some(servers) = Servers::start("operator-clock-behind").await else { return };
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;

    let expired = serde_json::json!({ "key": "session", "value": 0, "expiry_ms": now_ms - 60_000 });
    servers
        .shell(&format!("henge put session 1; echo '{expired}' | {behind} henge load -; {behind} henge expire session 900"), 0)
        .await;
    take_key(&servers, Frontend::Resp, "session").await;

    let created = servers.shell(&format!("{behind} henge token create brief --rights read --ttl 15m --json"), 0).await;
    let token: serde_json::Value = serde_json::from_str(&created.stdout).unwrap();
    assert!((900_000..1_100_000).contains(&(token["expires_ms"].as_u64().unwrap() - now_ms)), "{token}");
}

#[tokio::test]
async fn a_key_keeps_its_ttl_if_redis_and_the_cluster_disagree_on_the_time() {
    let Some(mut servers) = Servers::start("operator-clock-source").await else { return };
    assert_replies(&mut servers.redis, &[("SET session v EX 900", "+OK")]).await;

    for (offset, note) in [("-1h", "s ahead of that of henge"), ("+1h", "s behind that of henge")] {
        let Some(variables) = clock_variables(offset) else { return };
        let peer = &mut servers.cluster.peers[0];
        peer.stop().await;
        peer.wrapper = format!("env {variables}").split(' ').map(String::from).collect();
        peer.start().await;

        for (port, flag) in PORTS {
            let output = servers.shell(&format!("henge load $URL {flag}; henge load $URL {flag} --verify"), 0).await;
            assert_contains(&output.stderr, &[note]);
            take_key(&servers, port, "session").await;
        }
    }
}
