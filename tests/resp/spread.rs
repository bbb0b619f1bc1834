//! Connections that a load balancer spreads over the peers see one server.

use super::serial::{connect, integer_reply, run, start};
use crate::harness::{Cluster, Frontend, assert_contains, until};
use crate::resp_client::Redis;
use std::collections::BTreeSet;

/// Connects to a port of each peer, and waits until the three ports answer each other.
async fn spread(cluster: &Cluster, port: Frontend) -> [Redis; 3] {
    let open = async |peer: usize| Redis::connect(cluster.peers[peer].address_of(port)).await;
    let mut all = [open(0).await, open(1).await, open(2).await];
    for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        let exists = format!("SCRIPT EXISTS {}", all[from].call(&format!("SCRIPT LOAD --{from}{to}")).await);
        until("the ports have subscribed", async || (all[to].call(&exists).await == "[:1]").then_some(())).await;
    }
    all
}

async fn pipeline(redis: &mut Redis, commands: &str) -> Vec<String> {
    redis.pipeline(&Vec::from_iter(commands.split("; ").map(String::from))).await
}

async fn listed_ids(redis: &mut Redis, filter: &str) -> BTreeSet<usize> {
    let list = redis.call(format!("CLIENT LIST {filter}").trim_end()).await;
    list.lines().map(|line| line.split_once("id=").unwrap().1.split(' ').next().unwrap().parse().unwrap()).collect()
}

#[tokio::test]
async fn a_script_runs_at_every_peer_until_any_of_them_flushes_it() {
    let cluster = start("spread-scripts", 3, &["--resp-allow", "scripts"]).await;
    for port in [Frontend::Resp, Frontend::Serial] {
        let [mut a, mut b, mut c] = spread(&cluster, port).await;
        let load = "SCRIPT LOAD return(redis.call('get',KEYS[1]))";
        let digest = a.call(load).await;
        let get = format!("EVALSHA {digest} 1 k");
        let exists = format!("SCRIPT EXISTS {digest}");

        assert_eq!(pipeline(&mut b, &format!("SET k 1; {get}; SET k 2; {get}")).await, ["+OK", "1", "+OK", "2"]);
        let block = format!("MULTI; EVALSHA_RO {} 1 k; EXEC; SET k 3", digest.to_uppercase());
        assert_eq!(pipeline(&mut c, &block).await, ["+OK", "+QUEUED", "[2]", "+OK"]);

        assert_eq!(pipeline(&mut b, "MULTI; SCRIPT FLUSH; EXEC").await, ["+OK", "+QUEUED", "[+OK]"]);
        for redis in [&mut a, &mut b, &mut c] {
            assert_contains(&redis.call(&get).await, &["-NOSCRIPT"]);
        }

        // After a miss, rspamd loads the script on another connection and tries once more.
        assert_eq!(pipeline(&mut a, &format!("{exists}; {load}")).await, ["[:0]", digest.as_str()]);
        assert_eq!(pipeline(&mut c, &format!("{get}; SCRIPT FLUSH; {exists}")).await, ["3", "+OK", "[:0]"]);
        assert_eq!(a.call(&exists).await, "[:0]");
    }
    cluster.check_events();
}

#[tokio::test]
async fn the_serial_port_lists_and_kills_the_clients_of_all_peers() {
    let cluster = start("spread-clients", 3, &[]).await;
    let auth = format!("AUTH {}", run(&cluster, "token create worker --rights write", 0).await.trim());
    let mut workers = spread(&cluster, Frontend::Serial).await;
    let mut ids = Vec::new();
    for worker in &mut workers {
        until("the peer has the token", async || (worker.call(&auth).await == "+OK").then_some(())).await;
        let id = integer_reply(worker, "CLIENT ID").await;
        assert!(id < (1 << 53) && !ids.contains(&id), "{id}");
        assert_contains(&worker.call("HELLO 2 SETNAME bull:cQ==").await, &[&format!("id :{id} ")]);
        assert_contains(&worker.call("CLIENT INFO").await, &[&format!("id={id} ")]);
        ids.push(id);
    }

    let mut admin = connect(&cluster, 0).await;
    assert_eq!(admin.call("CLIENT LIST").await.matches(" name=bull:cQ== ").count(), 3);
    assert_eq!(listed_ids(&mut workers[1], "").await, BTreeSet::from_iter(ids.clone()), "a worker does not see the admin");
    assert_eq!(listed_ids(&mut admin, &format!("ID {}", ids[2])).await, BTreeSet::from([ids[2]]));

    let kill = format!("CLIENT KILL ID {}", ids[2]);
    assert_contains(&workers[0].call(&kill).await, &["-NOPERM"]);
    assert_eq!(admin.call(&kill).await, ":1");
    assert_eq!(admin.call("CLIENT KILL USER worker").await, ":2");
    for worker in &mut workers {
        assert_eq!(worker.next().await, None);
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_scan_continues_at_any_peer_but_only_for_its_token() {
    let cluster = start("spread-scan", 3, &["--resp-allow", "batch-multi"]).await;
    let token = run(&cluster, "token create other --rights read", 0).await;
    let mut other = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(other.call(&format!("AUTH {}", token.trim())).await, "+OK");

    let mut all = spread(&cluster, Frontend::Resp).await;
    assert_eq!(all[0].call("MSET a 1 b 1 c 1 d 1").await, "+OK");

    let mut cursor = "0".to_string();
    let mut keys = String::new();
    for peer in (0..3).cycle() {
        let page = all[peer].call(&format!("SCAN {cursor} COUNT 1")).await;
        let (next, listed) = page[1..].trim_end_matches(']').split_once(" [").expect(&page);
        keys.push_str(listed);
        cursor = next.to_string();
        if cursor == "0" {
            break;
        }
        assert_contains(&other.call(&format!("SCAN {cursor}")).await, &["-ERR invalid cursor"]);
    }
    assert_eq!(keys, "abcd");
    cluster.check_events();
}
