//! Clients that read their responses are served under load, and beside clients that have paused.

use super::{assert_buffers_return, assert_links_kept, form};
use crate::harness::http::{Request, Response, begin};
use crate::harness::relay::Relays;
use crate::harness::{Cluster, Frontend, bytes, machine, put, sized, until};
use crate::negotiation::{client, frame};
use crate::resp_client::{Redis, encoded};
use futures_util::future::{join_all, try_join_all};
use henge::unstable::limits::MEMORY_BYTES_MIN;
use henge::unstable::ring::partition_of;
use henge::unstable::wire;
use serde_json::json;
use std::io::Write;

fn assert_within_memory(cluster: &Cluster) {
    cluster.peers.iter().for_each(|peer| peer.assert_peak_memory_below(MEMORY_BYTES_MIN));
    assert_links_kept(cluster, &vec![0; cluster.peers.len()]);
}

#[tokio::test]
async fn many_clients_each_list_all_long_keys_at_scale() {
    let cluster = form("memory-scans", 3).await;
    let http = cluster.peers[0].http();
    let keys = Vec::from_iter((0..sized(600, 3_000)).map(|number| format!("{number:02000}")));
    for some in keys.chunks(200) {
        let entries = Vec::from_iter(some.iter().map(|key| json!({"key": key, "text": "x"})));
        http.send_json("POST", "/batch/put?w=all", &json!({"entries": entries}).to_string()).await.ok();
    }

    let list = async |_| {
        let mut listed = Vec::new();
        let mut next = Some("/keys?limit=1000".to_string());
        while let Some(path) = next {
            let page = http.get(&path).await.ok().json();
            listed.extend(page["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap().parse::<usize>().unwrap()));
            next = page["next"].as_str().map(String::from);
        }
        assert!(listed.into_iter().eq(0..keys.len()));
    };
    join_all((0..sized(60, 200)).map(list)).await;
    assert_within_memory(&cluster);
}

#[tokio::test]
async fn consumers_of_mixed_values_stay_within_the_memory() {
    const PHOTOS: usize = 40;
    let mut cluster = form("memory-feed", 3).await;
    let db = cluster.client().await;
    for (name, count, length) in [("order", 100, 1), ("photo", PHOTOS, 1_000_000)] {
        for number in 0..count {
            db.put(put(&format!("{{shop}}{name}:{number}"), bytes(&vec![b'x'; length]))).await.unwrap();
        }
    }
    cluster.restart_all().await;
    let logged = Vec::from_iter(cluster.peers.iter().map(|peer| peer.stderr().len()));

    let http = cluster.peers[0].http();
    let follow = async |_| {
        let mut request = json!({"prefix": "{shop}", "wait": 0});
        let mut events = 0;
        while events <= 100 {
            let page = http.send_json("POST", "/changes", &request.to_string()).await.ok().json();
            events += page["events"].as_array().unwrap().len();
            request["cursor"] = page["cursor"].clone();
        }
    };
    join_all((0..16).map(follow)).await;
    cluster.peers.iter().for_each(|peer| peer.assert_peak_memory_below(MEMORY_BYTES_MIN));
    assert_links_kept(&cluster, &logged);
}

#[tokio::test]
async fn writers_of_large_values_wait_instead_of_overflowing_a_link() {
    let cluster = form("memory-links", 3).await;
    let db = cluster.client().await;
    let value = "x".repeat(1_000_000);
    let http = cluster.peers[0].http();

    let native = try_join_all((0..30).map(|number| db.put(put(&format!("native:{number}"), bytes(value.as_bytes())))));
    let puts = join_all((0..100).map(async |number| http.put(&format!("/kv/{number}?w=one"), &value).await.status));
    let (native, statuses) = tokio::join!(native, puts);
    native.unwrap();
    let command = encoded(&["SET", "k", &value]);
    let set = async |_| {
        let mut redis = Redis::connect(cluster.peers[0].resp()).await;
        redis.send(&command).await;
        redis.next().await.unwrap()
    };
    assert!(join_all((0..150).map(set)).await.contains(&"+OK".to_string()));
    // A disk that falls behind refuses writes.
    assert!(statuses.contains(&201) && statuses.iter().all(|status| [201, 503].contains(status)), "{statuses:?}");
    assert_within_memory(&cluster);
}

#[tokio::test]
async fn forwarded_writes_do_not_fill_the_memory_behind_a_slow_link() {
    machine::reserve_a_core();
    let mut cluster =
        Cluster::new("memory-slow-link", 4).serving(&[Frontend::Http]).flags(&["--memory", "128MiB", "--sync", "never"]);
    let relays = Relays::form(&mut cluster).await;
    let ring = cluster.client().await.ring_table().await.unwrap();
    let owners = &ring.owners[usize::from(partition_of(b"t", ring.owners.len() as u16).0)];
    let peer_of =
        |member: &u16| relays.addresses().iter().position(|address| *address == ring.members[usize::from(*member)].address);
    let owners = Vec::from_iter(owners.iter().filter_map(peer_of));
    let http = cluster.peers[(0..4).find(|peer| !owners.contains(peer)).unwrap()].http();
    relays.slow_down(owners[2]);

    let value = "x".repeat(1_000_000);
    let write = async |client| {
        let mut statuses = Vec::new();
        for number in 0..50 {
            statuses.push(http.put(&format!("/kv/%7Bt%7D{client}-{number}"), &value).await.status);
        }
        statuses
    };
    let statuses = join_all((0..4).map(write)).await.concat();
    assert!(statuses.contains(&201), "{statuses:?}");
    cluster.peers.iter().for_each(|peer| peer.assert_peak_memory_below(MEMORY_BYTES_MIN));
}

#[tokio::test]
async fn a_client_that_pauses_in_a_large_request_gives_way_to_one_that_waits() {
    let cluster = form("memory-paused", 1).await;
    let peer = &cluster.peers[0];
    let is_charged = async |class: &str| {
        let empty = format!("henge_buffer_bytes{{class=\"{class}\"}} 0\n");
        until("the paused request has memory", async || (!peer.http().metrics().await.contains(&empty)).then_some(())).await;
    };

    let command = encoded(&["SET", "k", &"x".repeat(15 << 20)]);
    let mut paused = Redis::connect(peer.resp()).await;
    paused.send(&command[..command.len() * 3 / 4]).await;
    is_charged("arguments").await;
    let mut other = Redis::connect(peer.resp()).await;
    other.send(&command).await;
    assert_eq!(other.next().await.unwrap(), "+OK");
    assert!(paused.next().await.unwrap().starts_with("-ERR not executed"));

    // Eight of these fill the memory of requests.
    let value = "x".repeat(1_000_000);
    let request = Request::new("PUT /kv/paused").body(&value[..]).encode();
    let request_frame = frame(|out| wire::encode_request(1, &put("paused", bytes(value.as_bytes())).into(), out));
    let mut senders = Vec::new();
    for _ in 0..4 {
        let mut socket = begin(&peer.http().0, &Request::new("GET /healthz"));
        Response::read(&mut socket).unwrap().ok();
        socket.write_all(&request[..50_000]).unwrap();
        let (mut raw, _) = client(peer).await;
        raw.send(&request_frame[..50_000]).await;
        senders.push((socket, raw));
    }
    peer.until_idle().await;
    is_charged("requests").await;

    let entries = Vec::from_iter((0..8).map(|key| json!({"key": key.to_string(), "text": value})));
    peer.http().send_json("POST", "/batch/put", &json!({"entries": entries}).to_string()).await.ok();
    for (mut socket, mut raw) in senders {
        Response::read(&mut socket).unwrap().assert_status(408, "slow-body");
        assert!(raw.frame().await.is_none());
    }
    assert_eq!(peer.http().get("/kv/paused").await.status, 404);
    assert_buffers_return(peer).await;
}

#[tokio::test]
async fn huge_pages_end_once_half_of_the_memory_is_in_use() {
    let cluster =
        Cluster::new("memory-huge-pages", 1).serving(&[Frontend::Serial]).flags(&["--memory", "512MiB", "--sync", "never"]);
    let cluster = cluster.form().await;
    let peer = &cluster.peers[0];
    let has_huge_pages = || peer.process_status().contains("THP_enabled:\t1");
    if !has_huge_pages() {
        return println!("SKIPPED: this system has no transparent huge pages");
    }

    let mut redis = Redis::connect(peer.address_of(Frontend::Serial)).await;
    for key in 0..200 {
        assert_eq!(redis.call(&format!("SETRANGE {key} 999999 x")).await, ":1000000");
    }
    until("huge pages are off", async || (!has_huge_pages()).then_some(())).await;
}
