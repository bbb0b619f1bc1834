//! The example that keeps SQLite in step with a prefix.

use super::start;
use crate::harness::process::{command, run};
use crate::harness::{Cluster, Process, tools, until};
use henge::Db;
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/python/search_index.py");
const DUMP: &str = "import sqlite3
for key, value in sqlite3.connect('index.db').execute('SELECT key, json(value) FROM entries ORDER BY key'):
    print(key.decode(), value)";

fn python(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut python = command("python3");
    python.current_dir(cluster.folder.path()).arg("-B").args(arguments);
    python
}

fn follow(cluster: &Cluster) -> Process {
    let urls = cluster.endpoints().into_iter().map(|endpoint| format!("http://{}", endpoint.0));
    Process::spawn(python(cluster, &[SCRIPT, "follow", "index.db", "note:"]).args(urls), cluster.folder.path(), "follow")
}

async fn write(db: &Db, numbers: std::ops::Range<usize>, word: &str) {
    for number in numbers {
        db.put_json(format!("note:{number}"), &json!({"tags": [format!("{word} {number}")]})).await.unwrap();
    }
}

/// Waits until the copy equals a scan of this many keys.
async fn until_equal(cluster: &Cluster, db: &Db, follower: &mut Process, keys: usize) {
    until("a copy that equals a scan", async || {
        assert!(follower.exit_status().is_none(), "{}", follower.stderr());
        let mut scanned = String::new();
        let mut entries = db.scan("note:").entries::<serde_json::Value>();
        while let Some(entry) = entries.next().await.ok()? {
            scanned += &format!("{} {}\n", entry.key.escape_ascii(), entry.values[0]);
        }
        (scanned.lines().count() == keys && run(&mut python(cluster, &["-c", DUMP])).await.stdout == scanned).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_search_index_ends_equal_to_a_scan_after_it_and_its_peer_are_killed() {
    if !tools::available("python3", &["-c", "import sqlite3"]) {
        return;
    }
    let (mut cluster, db) = start("changes-example", 3).await;
    write(&db, 0..20, "gossip").await;
    let mut follower = follow(&cluster);
    until_equal(&cluster, &db, &mut follower, 20).await;

    // Dropping a process kills it. The first peer is the one that it uses.
    write(&db, 10..30, "quorum").await;
    drop(follower);
    db.delete_prefix("note:2").await.unwrap();
    let mut follower = follow(&cluster);
    until_equal(&cluster, &db, &mut follower, 19).await;
    cluster.peers[0].kill().await;
    cluster.linked().await;
    db.put_json("note:brief", &"ring").ttl(Duration::from_secs(1)).await.unwrap();
    write(&db, 5..7, "ring").await;
    until_equal(&cluster, &db, &mut follower, 19).await;

    let found = run(&mut python(&cluster, &[SCRIPT, "search", "index.db", "ring AND 5 OR gossip AND 6"])).await;
    assert_eq!(found.stdout, "note:5\t[ring] [5]\n", "{found:?}");

    // After these restarts no peer has logged the delete, so the cursor gets 410.
    drop(follower);
    cluster.peers[0].start().await;
    cluster.linked().await;
    for index in [1, 2] {
        assert!(cluster.peers[index].stop().await.success());
        cluster.peers[index].start().await;
        cluster.linked().await;
    }
    let db = Db::from(cluster.client().await);
    db.delete("note:5").await.unwrap();
    until_equal(&cluster, &db, &mut follow(&cluster), 18).await;

    let huge = format!("[{}, \"huge\"]", "7".repeat(4_301));
    cluster.peers[0].http().send_json("PUT", "/doc/note:huge", &huge).await.ok();
    let mut follower = follow(&cluster);
    until("a document with a long integer", async || {
        assert!(follower.exit_status().is_none(), "{}", follower.stderr());
        run(&mut python(&cluster, &[SCRIPT, "search", "index.db", "huge"])).await.stdout.starts_with("note:huge").then_some(())
    })
    .await;
    cluster.check_events();
}
