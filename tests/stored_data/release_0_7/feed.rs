//! Resumes the consumers of the change feed that tests/fixtures/release-0.7.0/generate.py left behind.

use super::files::RELEASE;
use crate::harness::{Cluster, TIMEOUT, henge, until};
use crate::stored_data::release_files::{self, saved, unpack};
use henge::{ChangePage, Changes, Db};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// No key with this prefix has changed since its consumers stopped, so they need no reset although all peers have restarted.
pub const PREFIX: &str = "followed:";
/// Its consumer stopped before it expired.
pub const EXPIRED_KEY: &str = "expired-later";

async fn start(name: &str) -> Option<(Cluster, Db)> {
    let mut cluster = unpack(&RELEASE, name).await?;
    release_files::start(&mut cluster).await;
    let db = henge::connect(cluster.addresses().join(",")).timeout(TIMEOUT).await.unwrap();
    Some((cluster, db))
}

/// The next page, which must continue the copy.
async fn next_page(changes: &mut Changes) -> ChangePage {
    let page = changes.next().await.unwrap();
    assert!(!page.is_reset, "{page:?}");
    page
}

async fn assert_next_event(changes: &mut Changes, key: &str, value: &str) {
    let event = until("an event", async || next_page(changes).await.events.into_iter().next()).await;
    assert!(event.key == key && event.values == [value], "{event:?}");
}

/// The lines of `henge watch --once` before that of `as_of`.
async fn watch(cluster: &Cluster, subject: &[&str], state: &str) -> Vec<Json> {
    let state = cluster.folder.path().join(state).display().to_string();
    let output = henge(&[&["--peer", &cluster.peers[0].address, "watch", "--once", "--state", &state], subject].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");

    let mut lines: Vec<Json> = output.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(lines.pop().is_some_and(|last| last["as_of"].is_u64()), "{output:?}");
    lines
}

#[tokio::test]
async fn the_cursor_of_a_prefix_resumes_without_a_listing() {
    let Some((cluster, db)) = start("prefix-cursor").await else { return };
    let mut changes = db.changes(PREFIX).resume(saved(&cluster.folder, "prefix.cursor"), []).wait(Duration::from_secs(1));
    until("the consumer to catch up", async || {
        let page = next_page(&mut changes).await;
        assert_eq!(page.events, []);
        page.as_of_ms
    })
    .await;

    db.put("followed:{0}", "new").await.unwrap();
    assert_next_event(&mut changes, "followed:{0}", "new").await;
}

#[tokio::test]
async fn the_cursor_of_a_key_gets_the_write_that_it_missed() {
    let Some((cluster, db)) = start("key-cursor").await else { return };
    let key = "{0}overwritten-later";
    let mut changes = db.key_changes(key).resume(saved(&cluster.folder, "key.cursor"), []);
    assert_next_event(&mut changes, key, "new").await;
}

#[tokio::test]
async fn watch_resumes_from_its_state_files() {
    let Some((cluster, db)) = start("watch").await else { return };
    assert_eq!(watch(&cluster, &[PREFIX], "prefix.state").await, [] as [Json; 0]);

    db.put("followed:{0}", "new").await.unwrap();
    let events = watch(&cluster, &[PREFIX], "prefix.state").await;
    assert!(
        !events.is_empty() && events.iter().all(|event| event["key"] == "followed:{0}" && event["value"]["text"] == "new"),
        "{events:?}"
    );

    // An expiry is not a write. The command knows of it from the time in the file.
    let mut events = watch(&cluster, &["--key", EXPIRED_KEY], "key.state").await;
    events.dedup();
    assert_eq!(events, [json!({ "key": EXPIRED_KEY, "status": 404 })]);
}
