//! Many clients that write one key at different peers of a healthy cluster.

use super::last_reply;
use super::metered::{Metered, clients, race, sorted_integers};
use crate::harness::assert_contains;
use crate::harness::http::Request;
use crate::resp_client::Redis;

const CLIENTS: usize = 8;
const REPEATS: usize = 20;

#[tokio::test]
async fn concurrent_increments_return_every_number_once() {
    // With four peers, each key has one that is not an owner.
    let peers = Metered::start("resp-increments", 4, &[]).await;
    let mut redis = Redis::connect(&peers.addresses[0]).await;
    let mixed = ["INCR #", "INCRBY # 1", "DECRBY # -1", "MULTI; INCR #; EXPIRE # 5000; EXEC", "EXPIRE # 6000; PERSIST #; INCR #"];
    for (name, start, scripts) in [
        ("counter", "DEL #", &["INCR #"][..]),
        ("string", "SET # 0", &["INCR #"]),
        ("mixed", "DEL #", &mixed),
        ("field", "DEL #", &["HINCRBY # n 1", "EXPIRE # 5000; HINCRBY # n 1", "HSET # f@ %; HINCRBY # n 1"]),
    ] {
        let round = async |attempt| {
            let key = format!("{name}{attempt}");
            redis.call(&start.replace('#', &key)).await;
            race(&peers.addresses, CLIENTS, &key, scripts, REPEATS).await
        };
        let replies = peers.while_ordered(round).await;
        assert_eq!(sorted_integers(&replies.concat()), Vec::from_iter(1..=CLIENTS * REPEATS), "{name}");
        // A command that starts after another has ended is ordered after it.
        for own in replies {
            assert!(own.is_sorted_by_key(|reply| sorted_integers(std::slice::from_ref(reply))), "{name}: {own:?}");
        }
    }
    peers.cluster.check_events();
}

#[tokio::test]
async fn one_of_several_identical_writes_reports_the_change() {
    let peers = Metered::start("resp-one-winner", 4, &[]).await;
    let mut redis = Redis::connect(&peers.addresses[0]).await;
    for addresses in [&peers.addresses[..], &peers.addresses[..1]] {
        for (start, write) in [
            ("DEL #", "SADD # m"),
            ("DEL #", "HSET # f @"),
            ("SET # v", "DEL #"),
            ("SADD # m other", "SREM # m"),
            ("HSET # f v other v", "HDEL # f"),
            ("SET # v EX 5000", "PERSIST #"),
            ("SET # v", "EXPIRE # 0"),
        ] {
            let round = async |attempt| {
                let mut rounds = Vec::new();
                for number in 0..REPEATS / 2 {
                    let key = format!("{}:{attempt}:{number}", addresses.len());
                    last_reply(&mut redis, &format!("DEL #; {start}").replace('#', &key)).await;
                    rounds.push(race(addresses, CLIENTS, &key, &[write], 1).await.concat());
                }
                rounds
            };
            for replies in peers.while_ordered(round).await {
                assert_eq!(sorted_integers(&replies), [&[0; CLIENTS - 1][..], &[1]].concat(), "{write} at {addresses:?}");
            }
        }
    }
    peers.cluster.check_events();
}

#[tokio::test]
async fn a_watch_misses_no_plain_write() {
    let peers = Metered::start("resp-watch-plain", 4, &[]).await;
    let round = async |attempt| {
        let client = |number, mut redis: Redis| async move {
            let mut results = Vec::new();
            while results.len() < REPEATS {
                if number % 3 > 0 {
                    results.push(redis.call(&format!("INCR n{attempt}")).await);
                    continue;
                }
                let next = last_reply(&mut redis, &format!("WATCH n{attempt}; GET n{attempt}")).await.parse().unwrap_or(0) + 1;
                match last_reply(&mut redis, &format!("MULTI; SET n{attempt} {next}; EXEC")).await.as_str() {
                    "[+OK]" => results.push(format!(":{next}")),
                    other => assert_eq!(other, "nil"),
                }
            }
            results
        };
        clients(&peers.addresses, 4, client).await.concat()
    };
    assert_eq!(sorted_integers(&peers.while_ordered(round).await), Vec::from_iter(1..=4 * REPEATS));
    peers.cluster.check_events();
}

#[tokio::test]
async fn appends_to_a_large_string_survive_changes_of_its_expiry() {
    const LEN: usize = 1 << 20;
    let peers = Metered::start("resp-large-appends", 4, &[]).await;
    let mut redis = Redis::connect(&peers.addresses[0]).await;
    let round = async |attempt| {
        let key = format!("log{attempt}");
        assert_eq!(redis.call_args(&["SET", &key, &"x".repeat(LEN)]).await, "+OK");
        let expiries = ["EXPIRE # 5000", "PERSIST #"];
        let (lengths, changes) =
            tokio::join!(race(&peers.addresses, 4, &key, &["APPEND # @"], 2), race(&peers.addresses, 4, &key, &expiries, 8));
        (lengths, changes.concat(), redis.call(&format!("GETRANGE {key} {LEN} -1")).await)
    };
    let (lengths, changes, tail) = peers.while_ordered(round).await;
    assert_eq!(sorted_integers(&lengths.concat()), Vec::from_iter(LEN + 1..=LEN + 8));
    assert!(sorted_integers(&changes).iter().all(|changed| *changed <= 1));
    for (client, own) in lengths.iter().enumerate() {
        for length in sorted_integers(own) {
            assert_eq!(tail.get(length - LEN - 1..length - LEN), Some(client.to_string().as_str()), "{tail}: {lengths:?}");
        }
    }
    peers.cluster.check_events();
}

#[tokio::test]
async fn concurrent_sets_leave_no_siblings_and_http_writers_keep_theirs() {
    let peers = Metered::start("resp-siblings", 4, &[]).await;
    // A hidden sibling without an expiry would reappear when the visible value expires.
    let round = async |attempt| {
        let mut responses = Vec::new();
        for number in 0..REPEATS {
            let key = format!("set{attempt}-{number}");
            race(&peers.addresses, CLIENTS, &key, &["SET # @", "SET # @ EX 5000", "SET # @ KEEPTTL"], 1).await;
            responses.push(peers.http(number % 4).get(&format!("/kv/{key}?r=all")).await);
        }
        responses
    };
    for response in peers.while_ordered(round).await {
        response.assert_status(200, "");
    }

    let mut redis = Redis::connect(&peers.addresses[0]).await;
    assert_eq!(redis.call("SET k original").await, "+OK");
    let read = peers.http(1).get("/kv/k").await;
    let request = Request::new("PUT /kv/k").header("Henge-Context", read.context());
    let put = async |peer, value: &str| peers.http(peer).send(request.clone().body(value)).await;
    assert_eq!(redis.call("SET k from-redis").await, "+OK");
    tokio::join!(put(2, "from-left"), put(3, "from-right"));
    // Commands that take the lock and write nothing must not resolve the conflict.
    assert_eq!(last_reply(&mut redis, "PERSIST k; SREM k m; SET k other NX").await, "nil");
    let siblings = peers.http(0).get("/kv/k").await;
    assert_contains(&siblings.assert_status(300, "").text(), &["from-redis", "from-left", "from-right"]);
    peers.cluster.check_events();
}
