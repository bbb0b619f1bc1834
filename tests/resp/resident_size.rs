//! A peer guards its resident size, whatever its accounts say.

use super::full_memory::write_long_keys;
use super::serial::{connect, start};
use crate::harness::cgroup::Cgroup;
use crate::harness::{Cluster, Frontend, assert_contains, machine, sized};
use crate::resp_client::Redis;
use futures_util::future::join_all;
use henge::unstable::limits::MEMORY_BYTES_MIN;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// Values grow through the allocator's size classes, and in each some stop. Those would keep all pages of their class resident.
#[tokio::test]
async fn values_that_slowly_grow_stay_within_the_memory_at_scale() {
    let (peers, mebibytes, keys) = sized((1, 128, 3_800), (3, 256, 12_000));
    machine::reserve_a_core();
    let cgroups = Vec::from_iter((0..peers).map_while(|_| Cgroup::with_limit(mebibytes << 20)));
    let mut cluster = Cluster::new("resident-growing", peers).serving(&[Frontend::Serial]);
    for (peer, cgroup) in cluster.peers.iter_mut().zip(&cgroups) {
        peer.wrapper = cgroup.wrapper();
    }
    let cluster = cluster.flags(&["--memory", &format!("{mebibytes}MiB"), "--sync", "never"]);
    let cluster = cluster.form_with(&["--replicas", &peers.to_string(), "--partitions", "16"]).await;

    let mut redis = connect(&cluster, 0).await;
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut lengths = vec![0; keys];
    let mut growing = Vec::from_iter(0..keys);
    for length in (3_000..=11_000).step_by(1_000) {
        for part in growing.chunks(100) {
            let commands = Vec::from_iter(part.iter().map(|key| format!("SET {key} {}", "x".repeat(length))));
            assert_eq!(redis.pipeline(&commands).await, vec!["+OK"; part.len()], "at {length} bytes");
        }
        growing.iter().for_each(|key| lengths[*key] = length);
        growing.retain(|_| random.random_bool(0.85));
    }

    for (index, peer) in cluster.peers.iter().enumerate() {
        let reads = Vec::from_iter((0..keys).map(|key| format!("STRLEN {key}")));
        let expected = Vec::from_iter(lengths.iter().map(|length| format!(":{length}")));
        assert!(connect(&cluster, index).await.pipeline(&reads).await == expected);
        peer.assert_peak_memory_below(mebibytes << 20);
    }
}

#[tokio::test]
async fn a_script_gets_no_more_memory_than_a_full_peer_has() {
    const LARGE: &str = "local s, t = ('x'):rep(1000):rep(1000), {} for i = 1, 62 do t[i] = s .. i end return #t";
    machine::reserve_a_core();
    let flags = ["--memory", "128MiB", "--script-memory", "128MiB", "--sync", "never", "--resp-allow", "scripts"];
    let cluster = start("resident-script", 1, &flags).await;
    let peer = &cluster.peers[0];
    write_long_keys(&mut Redis::connect(peer.resp()).await, 0..12_000).await;

    let exhaust = async |redis: &mut Redis| {
        assert_contains(&redis.call_args(&["EVAL", LARGE, "0"]).await, &["--memory if the peer is full"]);
    };
    let mut clients = [Redis::connect(peer.resp()).await, connect(&cluster, 0).await];
    for index in [0, 1, 1, 0, 0] {
        exhaust(&mut clients[index]).await;
    }
    join_all(clients.iter_mut().map(exhaust)).await;
    peer.assert_peak_memory_below(MEMORY_BYTES_MIN);
}

#[tokio::test]
async fn a_script_takes_the_memory_of_the_record_cache_and_runs_once() {
    const LARGE: &str = "local runs, s, t = redis.call('INCR', KEYS[1]), ('x'):rep(1000):rep(1000), {} \
        for i = 1, 70 do t[i] = s .. i end return runs";
    machine::reserve_a_core();
    let flags = ["--memory", "192MiB", "--script-memory", "192MiB", "--sync", "never", "--resp-allow", "scripts"];
    for port in [Frontend::Resp, Frontend::Serial] {
        let cluster = start("resident-cache", 1, &flags).await;
        let peer = &cluster.peers[0];
        let mut sharded = Redis::connect(peer.resp()).await;
        for first in (0..20_000).step_by(100) {
            let keys = first..first + 100;
            sharded.pipeline(&Vec::from_iter(keys.clone().map(|key| format!("SET {key} {}", "x".repeat(5_000))))).await;
            sharded.pipeline(&Vec::from_iter(keys.map(|key| format!("GET {key}")))).await;
        }

        let mut redis = Redis::connect(peer.address_of(port)).await;
        assert_eq!(redis.call_args(&["EVAL", LARGE, "1", "runs"]).await, ":1", "at {port:?}");
        peer.assert_peak_memory_below(192 << 20);
    }
}

/// At the serial port, each list is in memory while the other peers are asked for their lines.
#[tokio::test]
async fn clients_that_all_list_each_other_stay_within_the_memory() {
    const CLIENTS: usize = 500;
    machine::reserve_a_core();
    let cluster = start("resident-lists", 2, &["--memory", "128MiB", "--sync", "never"]).await;
    let name = "n".repeat(256);
    let introduction = ["SETNAME", "SETINFO LIB-NAME", "SETINFO LIB-VER"].map(|field| format!("CLIENT {field} {name}"));
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = connect(&cluster, 0).await;
        assert_eq!(client.pipeline(&introduction).await, ["+OK"; 3]);
        clients.push(client);
    }

    let lines = join_all(clients.iter_mut().map(async |client| client.call("CLIENT LIST").await.lines().count())).await;
    assert_eq!(lines, [CLIENTS; CLIENTS]);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
}
