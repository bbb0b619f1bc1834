//! One key with many clients at all peers.

use super::metered::{Metered, clients, race, sorted_integers};
use crate::resp_client::{Redis, encoded};

const CLIENTS: usize = 64;
const REPEATS: usize = 20;
const RATE_LIMIT: &str = "MULTI; INCR #; EXPIRE # 5000 NX; EXEC";

#[tokio::test]
async fn no_block_fails_on_a_hot_key() {
    let peers = Metered::start("resp-hot-blocks", 3, &[]).await;
    let run = async |name: &str, scripts: &[&str]| {
        let round = async |attempt| race(&peers.addresses, CLIENTS, &format!("{name}{attempt}"), scripts, REPEATS).await.concat();
        let replies = peers.while_ordered(round).await;
        assert_eq!(sorted_integers(&replies), Vec::from_iter(1..=CLIENTS * REPEATS), "{scripts:?}");
        replies
    };
    let replies = run("limit", &[RATE_LIMIT]).await;
    assert_eq!(Vec::from_iter(replies.iter().filter(|reply| !reply.ends_with(" :0]"))), ["[:1 :1]"]);

    for reply in run("pair", &["MULTI; APPEND {#}a .; APPEND {#}b .; EXEC", "MULTI; APPEND {#}b .; APPEND {#}a .; EXEC"]).await {
        let (first, second) = reply.trim_matches(['[', ']']).split_once(' ').expect("two replies");
        assert_eq!(first, second);
    }
    run("hash", &["MULTI; HINCRBY # n 1; HSET # last @; HLEN #; EXEC"]).await;
    run("mixed", &[RATE_LIMIT, "INCR #", "MULTI; INCR #; SADD {#}seen @; GET #; EXEC", "MULTI; SET {#}last @; INCR #; EXEC"]).await;
    peers.cluster.check_events();
}

#[tokio::test]
async fn clients_that_disconnect_from_a_hot_key_do_not_affect_others() {
    let peers = Metered::start("resp-hot-disconnects", 3, &[]).await;
    let round = async |attempt| {
        let key = format!("hot{attempt}");
        let abandon = |number: usize, mut redis: Redis| {
            // They add nothing, so that the replies to the others do not depend on how many of them run.
            let script = ["INCRBY # 0", "EXPIRE # 5000", "MULTI; INCRBY # 0; EXPIRE # 5000 NX; EXEC", "APPEND # "][number % 4];
            let script = script.replace('#', &key);
            let bytes: Vec<u8> = script.split("; ").flat_map(|command| encoded(&command.split(' ').collect::<Vec<_>>())).collect();
            async move {
                redis.send(&bytes.repeat(4)).await;
                // Half of them leave at once, and the others when their commands have started to run.
                if number % 8 < 4 {
                    redis.next().await;
                }
            }
        };
        let mut observer = Redis::connect(&peers.addresses[0]).await;
        observer.call(&format!("INCRBY {key} 0")).await;
        let leaving = async {
            for _ in 0..REPEATS {
                clients(&peers.addresses, 16, &abandon).await;
            }
        };
        let (replies, ()) =
            tokio::join!(race(&peers.addresses, 16, &key, &["INCR #", RATE_LIMIT, "INCR #", "INCR #"], REPEATS), leaving);
        // A lock that was left behind would delay these until they ran unordered.
        [replies, race(&peers.addresses, 3, &key, &["INCR #"], 1).await].concat().concat()
    };
    assert_eq!(sorted_integers(&peers.while_ordered(round).await), Vec::from_iter(1..=16 * REPEATS + 3));
    peers.cluster.check_events();
}
