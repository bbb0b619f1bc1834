//! Consumers that are further behind than one page, or one part of a change log, holds.

use crate::harness::{Cluster, TIMEOUT, henge, sized, until};
use henge::{Bytes, Changes, Db};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

const WRITERS: usize = 64;
/// Among this many pages, a consumer compares every partition that it has listed.
const PAGES_OF_A_TURN: usize = 12;

/// A consumer that must get no reset but the first, and what has been written beside it.
struct Mirror {
    db: Db,
    changes: Changes,
    prefix: &'static str,
    key_bytes: usize,
    copy: BTreeMap<Bytes, Vec<Bytes>>,
    written: BTreeMap<Bytes, Vec<Bytes>>,
    events: usize,
    writes: usize,
    resets: usize,
}

impl Mirror {
    async fn new(cluster: &Cluster, prefix: &'static str, key_bytes: usize) -> Mirror {
        let db = Db::from(cluster.client().await);
        let changes = db.changes(prefix).last_writer_wins().wait(Duration::ZERO);
        Mirror { db, changes, prefix, key_bytes, copy: BTreeMap::new(), written: BTreeMap::new(), events: 0, writes: 0, resets: 0 }
    }

    /// Makes the next writes, which go round this many keys.
    async fn write(&mut self, count: usize, keys: usize) {
        let mut writers = JoinSet::new();
        for number in self.writes..self.writes + count {
            let key = Bytes::from(format!("{:_<1$}", format!("{}{}", self.prefix, number % keys), self.key_bytes));
            let (db, value) = (self.db.clone(), Bytes::from(number.to_string()));
            self.written.insert(key.clone(), vec![value.clone()]);
            writers.spawn(async move {
                let deadline = Instant::now() + TIMEOUT;
                while let Err(error) = db.put(&key, value.clone()).await {
                    assert!(Instant::now() < deadline, "{error}");
                }
            });
            if writers.len() == WRITERS {
                writers.join_next().await.unwrap().unwrap();
            }
        }
        writers.join_all().await;
        self.writes += count;
    }

    /// Applies a page. True if that has `as_of`.
    async fn follow(&mut self) -> bool {
        let page = until("a page", async || self.changes.next().await.ok()).await;
        self.resets += usize::from(page.is_reset);
        assert_eq!(self.resets, 1, "after {} events", self.events);
        self.events += page.events.len();
        self.copy.extend(page.events.into_iter().map(|event| (event.key, event.values)));
        page.as_of_ms.is_some()
    }

    async fn until_equal(&mut self) {
        until("an equal copy", async || (self.follow().await && self.copy == self.written).then_some(())).await;
    }
}

/// At either size, the writes during the listing overflow the change logs.
#[tokio::test]
async fn a_consumer_that_is_twice_as_fast_as_the_writes_ends_its_listing_across_a_rolling_restart_at_scale() {
    let (keys, key_bytes, memory) = sized((8_000, 2_000, "128MiB"), (1_000_000, 30, "512MiB"));
    let cluster = Cluster::new("changes-listing", 3).flags(&["--sync", "never", "--memory", memory]);
    let mut cluster = cluster.form_with(&["--partitions", "256"]).await;
    let mut mirror = Mirror::new(&cluster, "key", key_bytes).await;
    mirror.write(keys, keys).await;

    let pages = watch::Sender::new(0);
    let events = watch::Sender::new(0);
    let has_restarted = Cell::new(false);
    let consumer = async {
        loop {
            let is_current = mirror.follow().await;
            if is_current && has_restarted.get() {
                break;
            }
            assert!(mirror.copy.len() == keys || mirror.events < 3 * keys, "the listing does not end");
            pages.send_modify(|count| *count += 1);
            events.send_replace(mirror.events);
            mirror.write((keys + mirror.events / 2).saturating_sub(mirror.writes).max(1), keys).await;
        }
    };
    let operator = async {
        let addresses = cluster.addresses().join(",");
        for (index, peer) in cluster.peers.iter_mut().enumerate() {
            // The consumer has deadlines of its own.
            events.subscribe().wait_for(|count| *count >= index * keys / 4).await.unwrap();
            let spared = henge(&["cluster", "can-stop", &peer.name, "--wait", "--peer", &addresses]).await;
            assert_eq!(spared.code, Some(0), "{spared:?}");

            // These peers restart so quickly that all logs could be lost between two requests, for which the feed promises nothing.
            let due = *pages.borrow() + PAGES_OF_A_TURN;
            pages.subscribe().wait_for(|count| *count >= due).await.unwrap();
            assert!(peer.stop().await.success());
            peer.start().await;
        }
        has_restarted.set(true);
    };
    tokio::join!(consumer, operator);

    mirror.until_equal().await;
    cluster.check_events();
}

/// The backlog is larger than a cursor.
#[tokio::test]
async fn a_busy_partition_uses_the_change_log_that_the_others_leave() {
    let cluster = Cluster::new("changes-backlog", 3).flags(&["--sync", "never", "--memory", "256MiB"]);
    let cluster = cluster.form_with(&["--partitions", "8"]).await;
    let mut mirror = Mirror::new(&cluster, "{t}", 4_000).await;
    mirror.until_equal().await;
    mirror.write(700, 700).await;
    mirror.until_equal().await;
    cluster.check_events();
}
