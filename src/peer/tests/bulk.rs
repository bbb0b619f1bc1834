//! Which messages may be overtaken on a link, and what background work learns about clients.

use super::*;
use crate::message::forwarding::ForwardMessage;
use crate::message::journal_key::JournalKey;
use crate::message::{Apply, DatabaseId, Fetch, FetchMode, Manifest, ObjectId, OperationId, PlainRead};

#[test]
fn chunks_repair_and_drain_notices_are_bulk_but_no_write_is_because_of_its_size() {
    let mut cluster = TestCluster::new(3);
    let (id, content_type) = (ObjectId::new(b"k", 0), String::new());
    let chunk = Manifest { length: 1, checksum: 0, content_type, ..Manifest::empty(id, 1, 1) }.chunk_key(0);
    let (other, generation) = (cluster.id(1), cluster.peer(1).store().generation());
    let is_bulk = |cluster: &mut TestCluster, message: &PeerMessage| cluster.peer_mut(0).take_is_bulk(&[other], message);
    for (key, expected) in [(chunk, true), (bytes("k"), false)] {
        let entry = Bytes::from(vec![0; if expected { 1 } else { 1 << 20 }]);
        assert_eq!(is_bulk(&mut cluster, &PeerMessage::Apply(Apply::synced(OperationId(5), key.clone(), entry))), expected);
        cluster.take_sent();
        let fetch = Fetch { operation: OperationId(6), key, mode: FetchMode::Full, hash: 0 };
        cluster.step(0, received(other, generation, PeerMessage::Fetch(fetch)));
        let [(1, response @ PeerMessage::Fetched(_))] = &cluster.take_sent()[..] else { panic!("no response") };
        assert_eq!(is_bulk(&mut cluster, response), expected);
    }
    assert!(is_bulk(&mut cluster, &ForwardMessage::DRAIN.into()) && is_bulk(&mut cluster, &ForwardMessage::DRAINED.into()));
    cluster.put(0, "k", "1", &NONE);
    cluster.wait(10_000);
    let sent = cluster.take_sent();
    assert!(sent.iter().all(|(_, message)| is_bulk(&mut cluster, message) == matches!(message, PeerMessage::Exchange(_))));
    assert!(sent.iter().any(|(_, message)| matches!(message, PeerMessage::Exchange(_))));
}

#[test]
fn a_backup_is_told_of_other_clients_but_does_not_count_as_one() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let poll = Request::Read(PlainRead::of_value(JournalKey::Head.of(DatabaseId::default())));
    for has_clients in [false, true, false] {
        let mut reports = Vec::new();
        for _ in 0..20 {
            (0..5).filter(|_| has_clients).for_each(|_| drop(cluster.get(0, "k")));
            for _ in 0..5 {
                cluster.request(0, poll.clone());
                let reply = cluster.request(0, get_snapshot("k", u32::MAX));
                reports.push(matches!(reply, Reply::Found(found) if found.reports_clients()));
            }
            cluster.wait(50);
        }
        assert_eq!(reports[60..], [has_clients; 40]);
    }
}
