//! Queries by the indexes of fields, through kills, a join and a lack of memory.

use crate::harness::budget::Budget;
use crate::harness::{Cluster, Peer, assert_contains, henge, until};
use henge::{Comparison, Db};
use serde_json::{Value, json};
use std::cell::Cell;

const TICKETS: usize = 600;
const AGENTS: usize = 7;

/// Reassigns tickets, and expects each query to show all earlier writes.
struct Helpdesk {
    db: Db,
    /// The agent of each ticket, and the number of its last write.
    tickets: Vec<(usize, usize)>,
    writes: usize,
}

impl Helpdesk {
    async fn assign(&mut self, ticket: usize) {
        self.writes += 1;
        let agent = self.writes * self.writes % AGENTS;
        self.db.put_json(format!("ticket:{ticket:03}"), &json!({"agent": agent, "updated": self.writes})).await.unwrap();
        self.tickets[ticket] = (agent, self.writes);
    }

    async fn assign_and_query(&mut self) {
        let ticket = self.writes * 37 % TICKETS;
        let former_agent = self.tickets[ticket].0;
        self.assign(ticket).await;

        for agent in [former_agent, self.tickets[ticket].0] {
            let mut expected = Vec::from_iter((0..TICKETS).filter(|ticket| self.tickets[*ticket].0 == agent));
            expected.sort_by_key(|ticket| std::cmp::Reverse(self.tickets[*ticket].1));
            let of_agent = || self.db.scan("ticket:").filter("agent", Comparison::Equal, agent);
            assert_eq!(of_agent().count().await.unwrap(), expected.len() as u64);

            let mut newest = of_agent().order_by("updated").reverse().page_size(2).entries::<Value>();
            for ticket in expected.into_iter().take(3) {
                let entry = newest.next().await.unwrap().unwrap();
                assert_eq!(
                    (entry.key, &entry.values[0]["updated"]),
                    (format!("ticket:{ticket:03}").into(), &json!(self.tickets[ticket].1))
                );
            }
        }
    }

    /// Works until the event has ended, and a little longer.
    async fn work_during(&mut self, event: impl Future<Output = ()>) {
        let has_ended = Cell::new(false);
        let event = async {
            event.await;
            has_ended.set(true);
        };
        let work = async {
            while !has_ended.get() {
                self.assign_and_query().await;
            }
            for _ in 0..20 {
                self.assign_and_query().await;
            }
        };
        tokio::join!(event, work);
    }
}

async fn index_sizes(peer: &Peer) -> Vec<(String, u64)> {
    let indexes = peer.status().await.unwrap().member.indexes.into_iter().filter(|index| index.is_ready);
    indexes.map(|index| (index.path, index.keys)).collect()
}

#[tokio::test]
async fn a_query_shows_every_acknowledged_write_through_kills_and_a_join() {
    let mut cluster = Cluster::formed("queries-faults", 3).await;
    let mut desk = Helpdesk { db: cluster.client().await.into(), tickets: vec![(0, 0); TICKETS], writes: 0 };
    for ticket in 0..TICKETS {
        desk.assign(ticket).await;
    }
    desk.assign_and_query().await;

    // The owner that was not asked builds them too.
    for peer in &cluster.peers {
        until("the peer has both indexes", async || {
            desk.assign_and_query().await;
            Some(index_sizes(peer).await).filter(|sizes| sizes.len() == 2 && sizes.iter().all(|(_, keys)| *keys == TICKETS as u64))
        })
        .await;
    }

    for victim in 0..2 {
        cluster.peers[victim].kill().await;
        desk.work_during(async {}).await;
        desk.work_during(cluster.peers[victim].start()).await;
        cluster.linked().await;
    }

    let mut joining = Peer::new(cluster.folder.path(), "d");
    joining.start().await;
    desk.work_during(async {
        let output = henge(&["cluster", "join", "--yes", "--wait", &joining.address, "--peer", &cluster.peers[0].address]).await;
        assert_eq!(output.code, Some(0), "{output:?}");
    })
    .await;
}

#[tokio::test]
async fn an_index_that_exceeds_the_least_memory_is_refused_and_costs_no_result() {
    let budget = Budget::form_with_least_memory("queries-memory", 1, &["--sync", "never"]).await;
    let peer = &budget.cluster.peers[0];
    let db: Db = budget.cluster.client().await.into();
    let tag = |post: usize, number: usize| format!("{post}.{number:0110}");
    let page = async |condition: String| peer.http().get(&format!("/keys?prefix=post:&where={condition}")).await.ok().json();

    let load = async {
        for post in 0..250 {
            let tags = Vec::from_iter((0..900).map(|number| tag(post, number)));
            db.put_json(format!("post:{post}"), &json!({"author": post % 50, "tags": tags})).await.unwrap();
        }
        until("the small index is ready", async || (page("author=7".into()).await["index"] == "ready").then_some(())).await;

        let by_tag = || page(format!("tags+has+%22{}%22", tag(123, 4)));
        until("the large index is refused", async || (by_tag().await["index"] == "refused").then_some(())).await;
        let mut scan = db.scan("post:").filter("tags", Comparison::Has, tag(123, 4));
        assert_eq!((scan.next().await.unwrap().unwrap(), scan.next().await.unwrap()), ("post:123".into(), None));

        let by_author = page("author=7".into()).await;
        assert_eq!([&by_author["index"], &by_author["listed"], &by_author["examined"]], [&json!("ready"), &json!(5), &json!(0)]);
        db.put("new key", "still fits").await.unwrap();
    };
    budget.run(load).await;

    let status = henge(&["status", "--wide", "--peer", &peer.address]).await.stdout;
    assert_contains(&status, &["largest: author under 'post:' (250 keys", "DEGRADED", "refused an index"]);
    assert_contains(&peer.stderr(), &["an index is refused", "tags"]);
}
