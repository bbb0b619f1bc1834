//! `Db::changes`.

use super::{delete_unlogged, start};
use crate::harness::{TIMEOUT, assert_contains};
use henge::{Bytes, ChangeEvent, ChangePage, Changes, Db};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The state that survives a consumer's crashes.
#[derive(Default)]
struct Saved {
    events: BTreeMap<Bytes, ChangeEvent>,
    cursor: Bytes,
    resets: usize,
}

impl Saved {
    fn resume(&self, changes: Changes) -> Changes {
        let expiries = self.events.values().filter_map(|event| Some((event.key.clone(), event.expiry_ms?)));
        changes.resume(&self.cursor, expiries).wait(Duration::from_secs(60))
    }

    fn apply(&mut self, page: &ChangePage) {
        if page.is_reset {
            self.events.clear();
            self.resets += 1;
        }
        if let Some(reset) = &page.partial_reset {
            self.events.retain(|key, _| !reset.covers(key));
        }
        for event in page.events.iter().cloned() {
            _ = if event.is_deleted { self.events.remove(&event.key) } else { self.events.insert(event.key.clone(), event) };
        }
    }

    /// Follows a feed until the copy is `expected`. It crashes once between each page with events and the saving of its cursor.
    async fn follow(&mut self, feed: impl Fn() -> Changes, expected: &str) {
        let follow = async {
            let mut has_crashed = false;
            loop {
                let page = self.resume(feed()).next().await.unwrap();
                self.apply(&page);
                has_crashed = !has_crashed && !page.events.is_empty();
                if !has_crashed {
                    self.cursor = page.cursor;
                    if page.as_of_ms.is_some() && self.text() == expected {
                        return;
                    }
                }
            }
        };
        assert!(timeout(TIMEOUT, follow).await.is_ok(), "the copy is {:?}, not {expected:?}", self.text());
    }

    /// For example `a=1 b=2|3`.
    fn text(&self) -> String {
        let entries = self.events.values().map(|event| {
            let mut values = Vec::from_iter(event.values.iter().map(|value| String::from_utf8_lossy(value)));
            values.extend(event.has_large_object.then_some("large".into()));
            values.sort();
            format!("{}={}", event.key.escape_ascii(), values.join("|"))
        });
        Vec::from_iter(entries).join(" ")
    }
}

#[tokio::test]
async fn a_consumer_that_keeps_crashing_follows_every_kind_of_change() {
    let (cluster, db) = start("changes-client", 3).await;
    for key in ["a1", "a2", "a3", "b1"] {
        db.put(key, "old").await.unwrap();
    }
    let feed = || db.changes("a").page_size(2);
    let mut saved = Saved::default();
    saved.follow(feed, "a1=old a2=old a3=old").await;

    let ChangeEvent { context, .. } = &saved.events[&b"a1"[..]];
    for value in ["left", "right"] {
        db.put("a1", value).context(context).await.unwrap();
    }
    db.delete("a2").await.unwrap();
    db.put_stream("a3", &vec![7; (1 << 20) + 1][..]).await.unwrap();
    db.put_json("a4", &serde_json::json!({"kept": 1})).await.unwrap();
    saved.follow(feed, r#"a1=left|right a3=large a4={"kept":1}"#).await;

    let mut newest = Saved::default();
    let winner = db.get("a1").last_writer_wins().await.unwrap().unwrap();
    newest.follow(|| db.key_changes("a1").last_writer_wins(), &format!("a1={}", winner.escape_ascii())).await;
    db.put("a1", "both").if_match(saved.events[&b"a1"[..]].etag.unwrap()).await.unwrap();
    newest.follow(|| db.key_changes("a1").last_writer_wins(), "a1=both").await;

    // No owner reports these expiries before the test has timed out. A slow machine may miss the values, and pass anyway.
    db.patch("a4", "brief", &2).ttl(Duration::from_secs(1)).await.unwrap();
    db.put("a5", "brief").ttl(Duration::from_secs(1)).await.unwrap();
    db.delete("a3").await.unwrap();
    saved.follow(feed, r#"a1=both a4={"kept":1}"#).await;
    assert_eq!((saved.resets, newest.resets), (1, 1));

    check_cancellation_and_refresh(&db).await;
    let foreign = db.changes("b").resume(&saved.cursor, []).next().await.unwrap_err();
    assert_contains(&foreign.to_string(), &["belongs to another cluster, prefix or key"]);
    let stranger = db.changes("a").resume(&saved.cursor, [("b1".into(), u64::MAX)]).next().await.unwrap_err();
    assert_contains(&stranger.to_string(), &["\"b1\" is not one of those"]);
    cluster.check_events();
}

async fn check_cancellation_and_refresh(db: &Db) {
    let mut changes = db.key_changes("c");
    while changes.next().await.unwrap().as_of_ms.is_none() {}
    // The request is sent, and its response is discarded.
    _ = timeout(Duration::ZERO, changes.next()).await;
    db.put("c", "1").await.unwrap();
    assert_eq!(next_event(&mut changes).await.values, ["1"]);

    changes.refresh("c").unwrap();
    assert_eq!(next_event(&mut changes).await.values, ["1"]);
    assert!(changes.refresh("cc").is_err());
}

async fn next_event(changes: &mut Changes) -> ChangeEvent {
    let next = async {
        loop {
            if let Some(event) = changes.next().await.unwrap().events.pop() {
                return event;
            }
        }
    };
    timeout(TIMEOUT, next).await.expect("an event arrives")
}

#[tokio::test]
async fn the_feed_announces_a_reset() {
    let (mut cluster, db) = start("changes-reset", 1).await;
    for key in ["a", "b"] {
        db.put(key, "1").await.unwrap();
    }
    let mut saved = Saved::default();
    saved.follow(|| db.changes(""), "a=1 b=1").await;

    // The copy may be emptied only after the old cursor has been dropped.
    delete_unlogged(&mut cluster, "a").await;
    let db = Db::from(cluster.client().await);
    let page = saved.resume(db.changes("")).next().await.unwrap();
    assert!(!page.is_reset && page.events.is_empty() && page.cursor.is_empty(), "{page:?}");
    saved.follow(|| db.changes(""), "b=1").await;
    assert_eq!(saved.resets, 2);
}

#[tokio::test]
async fn a_partial_reset_lists_only_the_partition_that_is_gone() {
    let (mut cluster, db) = start("changes-partial", 1).await;
    for key in ["{a}1", "{a}2", "{b}1"] {
        db.put(key, "1").await.unwrap();
    }
    let mut saved = Saved::default();
    saved.follow(|| db.changes("").partial_resets(), "{a}1=1 {a}2=1 {b}1=1").await;

    delete_unlogged(&mut cluster, "{a}1").await;
    let db = Db::from(cluster.client().await);
    // A program that knows no partial resets gets a whole one, also from a cursor that is about to have one.
    saved.cursor = saved.resume(db.changes("").partial_resets()).next().await.unwrap().cursor;
    assert!(!saved.cursor.is_empty() && saved.resume(db.changes("")).next().await.unwrap().cursor.is_empty());

    saved.events.get_mut(&b"{b}1"[..]).unwrap().values = vec!["untouched".into()];
    saved.follow(|| db.changes("").partial_resets(), "{a}2=1 {b}1=untouched").await;
    assert_eq!(saved.resets, 1);
}

#[tokio::test]
async fn a_feed_that_starts_now_reports_only_later_changes() {
    let (_cluster, db) = start("changes-now", 3).await;
    for key in ["a1", "a2", "a3"] {
        db.put(key, "old").quorum(henge::Quorum::All).await.unwrap();
    }
    let mut saved = Saved::default();
    saved.follow(|| db.changes("a").starting_now(), "").await;
    db.put("a2", "new").await.unwrap();
    saved.follow(|| db.changes("a").starting_now(), "a2=new").await;

    let oversized = db.changes("a").resume(vec![0; 3 << 20], []).next().await.unwrap_err();
    assert_contains(&oversized.to_string(), &["frame"]);
}
