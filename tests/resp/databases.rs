//! Databases 0 to 15, and the tools that name them.

use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use crate::resp_client::Redis;

/// The key `k` holds the number of its database, in databases 0, 1 and 15.
async fn start(name: &str, peers: usize) -> (Cluster, Redis) {
    let cluster = Cluster::new(name, peers).serving(&[Frontend::Resp]).flags(&["--resp-allow", "flush,scripts"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(last_reply(&mut redis, "SET k 0; SELECT 15; SET k 15; SELECT 1; SET k 1").await, "+OK");
    (cluster, redis)
}

async fn run(cluster: &Cluster, command: &str) -> String {
    let output = henge(&Vec::from_iter(command.split(' ').chain(["--peer", &cluster.peers[0].address]))).await;
    assert_eq!(output.code, Some(0), "{command}: {output:?}");
    output.stdout
}

async fn values(redis: &mut Redis) -> Vec<String> {
    let replies = redis.pipeline(&["SELECT 0", "GET k", "SELECT 1", "GET k", "SELECT 15", "GET k"].map(String::from)).await;
    replies.iter().skip(1).step_by(2).map(|reply| reply.split(' ').next().unwrap().to_string()).collect()
}

#[tokio::test]
async fn each_database_has_its_own_keys_also_after_a_restart() {
    let (mut cluster, mut redis) = start("resp-databases", 4).await;
    assert_eq!(last_reply(&mut redis, "MULTI; GET k; SET {k}tagged v; EXEC").await, "[1 +OK]");
    assert_eq!(redis.call(&format!("SET large {}", "x".repeat(3 << 20))).await, "+OK");

    cluster.restart_all().await;
    let mut redis = Redis::connect(cluster.peers[3].resp()).await;
    assert_replies(
        &mut redis,
        &[
            ("KEYS *", "[k]"),
            ("SELECT 1", "+OK"),
            ("SCAN 0", "[0 [k large {k}tagged]]"),
            ("KEYS l*", "[large]"),
            ("DBSIZE", ":3"),
            ("GETRANGE large -2 -1", "xx"),
            ("EVAL return(KEYS[1]..redis.call('GET','k')) 1 k", "k1"),
            ("FLUSHDB", "+OK"),
        ],
    )
    .await;
    assert_eq!(values(&mut redis).await, ["0", "nil", "15"]);
    assert_contains(&redis.call("CLIENT INFO").await, &[" db=15 "]);

    assert_replies(&mut redis, &[("RESET", "+RESET"), ("GET k", "0"), ("SELECT 1", "+OK"), ("FLUSHALL", "+OK")]).await;
    assert_eq!(values(&mut redis).await, ["nil"; 3]);
}

#[tokio::test]
async fn a_token_reaches_only_the_databases_that_it_names() {
    let (cluster, mut redis) = start("resp-databases-tokens", 1).await;
    for (name, limits, expected) in [
        ("a", "--prefix k", ["0", "-NOPERM", "-NOPERM"]),
        ("b", "--db 0", ["0", "-NOPERM", "-NOPERM"]),
        ("c", "--db 1 --db 15 --prefix k", ["-NOPERM", "1", "15"]),
        ("d", "--db 15", ["-NOPERM", "-NOPERM", "15"]),
    ] {
        let token = run(&cluster, &format!("token create {name} --rights write {limits}")).await;
        assert_eq!(redis.call(&format!("AUTH {}", token.trim())).await, "+OK");
        assert_eq!(values(&mut redis).await, expected, "{limits}");
        assert_contains(&redis.call("FLUSHALL").await, &["-NOPERM"]);
    }

    assert_replies(&mut redis, &[("KEYS *", "[k]"), ("FLUSHDB", "+OK"), ("DBSIZE", ":0")]).await;
    assert_contains(&run(&cluster, "token list").await, &["database 0", "\"k\" in database 15"]);
}

#[tokio::test]
async fn backups_and_exports_hold_all_databases_or_the_one_named() {
    let (cluster, mut redis) = start("resp-databases-tools", 1).await;
    assert_contains(&redis.call("INFO keyspace").await, &["db0:keys=1,", "db1:keys=1,", "db15:keys=1,"]);
    assert_eq!(run(&cluster, "scan --values").await, "k\t0\n");
    assert_eq!(run(&cluster, "scan --db 15 --values").await, "k\t15\n");
    assert_eq!(run(&cluster, "export --db 1").await, "{\"key\":\"k\",\"db\":1,\"text\":\"1\"}\n");

    let folder = cluster.folder.path().display().to_string();
    for command in ["backup $/all", "backup $/one --db 1", "export -o $/all.jsonl"] {
        run(&cluster, &command.replace('$', &folder)).await;
    }
    for (command, expected) in [
        ("restore $/all", ["0", "1", "15"]),
        ("restore $/all --db 0", ["0", "nil", "nil"]),
        ("restore $/all --db 15 --prefix k", ["nil", "nil", "15"]),
        ("restore $/one", ["nil", "1", "nil"]),
        ("load $/all.jsonl", ["0", "1", "15"]),
    ] {
        assert_eq!(redis.call("FLUSHALL").await, "+OK");
        run(&cluster, &command.replace('$', &folder)).await;
        assert_eq!(values(&mut redis).await, expected, "{command}");
    }

    assert_eq!(redis.call("SET k other").await, "+OK");
    let conflict = henge(&["restore", &format!("{folder}/all"), "--json", "--peer", &cluster.peers[0].address]).await;
    assert_contains(&conflict.stdout, &[r#""conflicting_keys":["k"]"#, r#""conflicting_dbs":[15]"#]);

    std::fs::write(format!("{folder}/twice"), run(&cluster, "export --db 1").await.repeat(2)).unwrap();
    assert_contains(&run(&cluster, &format!("load {folder}/twice --json")).await, &[r#""db":1,"key":"k""#]);
}

/// The fixture has the keys of `start`, and in database 1 the sorted set `z`.
#[tokio::test]
async fn a_backup_of_format_3_is_restored() {
    let (cluster, mut redis) = start("resp-databases-format3", 1).await;
    assert_eq!(redis.call("FLUSHALL").await, "+OK");

    assert_contains(&run(&cluster, "restore tests/fixtures/backup-3/backup.henge --json").await, &["\"format\":3"]);
    assert_eq!(values(&mut redis).await, ["0", "1", "15"]);
    assert_eq!(last_reply(&mut redis, "SELECT 1; ZRANGE z 0 -1 WITHSCORES").await, "[a -1.5 b inf]");
}

#[tokio::test]
async fn dbsize_is_the_sum_over_the_partitions() {
    let cluster =
        Cluster::new("resp-dbsize", 3).serving(&[Frontend::Resp]).flags(&["--sync", "never", "--resp-allow", "batch-multi"]);
    let cluster = cluster.form_with(&["--replicas", "1"]).await;

    // One peer has all keys of a hash tag, and DBSIZE lists only the first 11,000.
    let sizes = [(0, 12_000), (1, 12_500)];
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for (database, size) in sizes {
        redis.call(&format!("SELECT {database}")).await;
        for first in (0..size).step_by(500) {
            let pairs = String::from_iter((first..first + 500).map(|number| format!(" {{tag}}{number} v")));
            assert_eq!(redis.call(&format!("MSET{pairs}")).await, "+OK");
        }
    }

    for peer in &cluster.peers {
        let mut redis = Redis::connect(peer.resp()).await;
        for (database, size) in sizes {
            assert_replies(&mut redis, &[(&format!("SELECT {database}"), "+OK"), ("DBSIZE", &format!(":{size}"))]).await;
        }
    }
}
