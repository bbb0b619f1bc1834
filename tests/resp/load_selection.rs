//! Several sources in one henge: selecting keys, choosing their database, and leaving the keys of others alone.

use super::servers::Servers;
use super::{assert_replies, last_reply};
use crate::harness::process::Process;
use crate::harness::{Frontend, assert_contains, until};
use rustix::process::Signal;
use serde_json::{Value, json};

const PORTS: [(Frontend, &str); 2] = [(Frontend::Resp, ""), (Frontend::Serial, "--serial")];

#[tokio::test]
async fn flags_select_the_keys_of_a_server_or_a_snapshot_and_choose_their_database() {
    let Some(mut servers) = Servers::start("load-selection").await else { return };
    last_reply(&mut servers.redis, "MSET app:a 1 app:tmp 2 api 3 other 4; RPUSH jobs 5; SELECT 1; SET app:a 6; SAVE").await;

    for (source, database) in [("$URL/0", 3), ("dump.rdb --from-db 0", 4)] {
        let load = format!("henge load {source} --match 'app:*' --match 'a[op]?' --exclude '*tmp' --to-db {database}");
        assert_contains(&servers.shell(&format!("{load} --dry-run"), 0).await.stdout, &["sharded port takes all keys"]);

        for (port, flag) in PORTS {
            let mut henge = servers.connect(port).await;
            last_reply(&mut henge, &format!("SELECT {database}; SET app:own:tmp 7")).await;
            let output = servers.shell(&format!("{load} {flag}; {load} {flag} --verify"), 0).await;
            assert_contains(&output.stdout, &["2 keys: 2 acknowledged", "2 keys: 2 matched"]);
            assert_replies(
                &mut henge,
                &[("MGET app:a app:tmp api other", "[1 nil 3 nil]"), ("SELECT 0", "+OK"), ("GET api", "nil")],
            )
            .await;
        }
    }

    for (_, flag) in PORTS {
        let output = servers.shell(&format!("henge load $URL/0 --match 'app:own*' --to-db 3 --verify {flag}"), 4).await;
        assert_contains(&output.stderr, &["app:own:tmp", "only henge has it"]);
    }
    for (flags, reason) in [("$URL --to-db 1", "merge"), ("dump.rdb --to-db 1", "merge"), ("$URL/0 --from-db 1", "only one")] {
        assert_contains(&servers.shell(&format!("henge load {flags}"), 2).await.stderr, &[reason]);
    }
}

#[tokio::test]
async fn the_summary_counts_and_names_the_keys_that_were_replaced() {
    let Some(mut servers) = Servers::start("load-replaced").await else { return };
    last_reply(&mut servers.redis, "SADD celery new; SADD drained new; DEBUG POPULATE 1100").await;

    for (port, flag) in PORTS {
        last_reply(&mut servers.connect(port).await, "SADD celery old; SADD drained old; SREM drained old; SET other 1").await;
        let output = servers.shell(&format!("henge load $URL {flag} --json"), 0).await;
        let summary: Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(summary["replaced"], json!({ "count": 1, "first": ["celery"] }), "{flag}");

        let repeated = servers.shell(&format!("henge load $URL {flag}"), 0).await;
        assert_contains(&repeated.stdout, &["replaced 1102 keys"]);
        assert_contains(&repeated.stderr, &["replaced the value that henge had", "more replaced keys"]);
    }
}

#[tokio::test]
async fn a_comparison_deletes_only_keys_of_its_own_load_in_a_selection_that_was_empty() {
    let Some(mut servers) = Servers::start("load-comparison").await else { return };
    // The events are switched off within one block below, so that only the comparison can find its changes.
    let events = "CONFIG SET notify-keyspace-events AKE";
    last_reply(&mut servers.redis, &format!("ACL SETUSER default -psync -sync; {events}")).await;

    for (port, flag) in PORTS {
        for (database, earlier, code, gone) in [(1, "unselected", 0, "nil"), (2, "k:earlier", 4, "1")] {
            let mut henge = servers.connect(port).await;
            last_reply(&mut henge, &format!("SELECT {database}; SET {earlier} 1")).await;
            servers.redis.call("MSET k:gone 1 k:changed 1 k:same 1").await;

            let peer = &servers.cluster.peers[0].address;
            let command = format!("--peer {peer} load {}/0 --follow --match k:* --to-db {database} {flag}", servers.url());
            let arguments = Vec::from_iter(command.split_whitespace().map(String::from));
            let mut follower = Process::start(servers.cluster.folder.path(), &format!("follower{database}{flag}"), &arguments);
            until("the first copy ends", async || follower.stderr().contains("s behind").then_some(())).await;

            last_reply(&mut henge, "SET k:later 1; SET k:same untouched").await;
            let unseen = format!("MULTI; CONFIG SET notify-keyspace-events KE; DEL k:gone; SET k:changed 2; {events}; EXEC");
            assert_eq!(last_reply(&mut servers.redis, &unseen).await, "[+OK :1 +OK +OK]");
            follower.signal(Signal::INT);
            assert_eq!(follower.wait().await.code(), Some(code), "{}", follower.stderr());

            let values = henge.call(&format!("MGET {earlier} k:later k:same k:changed k:gone")).await;
            assert_eq!(values, format!("[1 1 untouched 2 {gone}]"), "{flag}");
            assert!(!follower.stderr().contains("replaced"), "{}", follower.stderr());
        }
    }
}
