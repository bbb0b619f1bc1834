//! The large values and long scripts that job queues bring to the serial port.

use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, sized};
use crate::resp_client::{Redis, encoded};

async fn start(name: &str, peers: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::new(name, peers).serving(&[Frontend::Resp, Frontend::Serial, Frontend::Http]).flags(flags);
    cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await
}

async fn connect(cluster: &Cluster, peer: usize) -> Redis {
    Redis::connect(cluster.peers[peer].address_of(Frontend::Serial)).await
}

#[tokio::test]
async fn the_largest_value_passes_through_scripts_blocks_and_channels_at_scale() {
    let cluster = start("backlogs-value", 2, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    // The rest of a command's 16 MiB is for its other arguments.
    let value = "0123456789".repeat(sized(4_300_000, (16 << 20) - 200) / 10);

    for script in [
        "return cjson.decode(cjson.encode({data = ARGV[1]})).data",
        "return cmsgpack.unpack(cmsgpack.pack({ARGV[1]}))[1]",
        "return (struct.unpack('s', struct.pack('s', ARGV[1])))",
        "return ARGV[1]:match('^%d*$')",
        "redis.call('zadd', 'reserved', 1, ARGV[1]) return redis.call('zpopmin', 'reserved')[1]",
    ] {
        let reply = redis.call_args(&["EVAL", script, "0", &value]).await;
        assert!(reply == value, "{script}: {reply:.200}");
    }

    let mut subscribers = [connect(&cluster, 1).await, Redis::connect(cluster.peers[0].resp()).await];
    for subscriber in &mut subscribers {
        subscriber.call("SUBSCRIBE done").await;
    }
    for (commands, expected) in [
        ("PUBLISH done #", ":2"),
        ("MULTI; SETEX result 900 #; PUBLISH done #; GET result; EXEC", "[+OK :2 #]"),
        ("EVAL return(redis.call('publish','done',redis.call('get','result'))) 0", ":2"),
    ] {
        let reply = last_reply(&mut redis, &commands.replace('#', &value)).await;
        assert!(reply == expected.replace('#', &value), "{commands}: {reply:.200}");
        for subscriber in &mut subscribers {
            assert!(subscriber.next().await == Some(format!("[message done {value}]")), "{commands}");
        }
    }
    cluster.check_events();
}

#[tokio::test]
async fn blocks_that_exceed_the_buffers_take_turns() {
    // The buffers of all clients have 8 MiB.
    let cluster = start("backlogs-blocks", 1, &["--memory", "128MiB"]).await;
    let publish = encoded(&["PUBLISH", "results", &"x".repeat(3_000_000)]);
    let blocks = [encoded(&["MULTI"]), encoded(&["INCR", "done"]), publish.repeat(3), encoded(&["EXEC"])].concat().repeat(2);

    let send = async |_| {
        let mut redis = connect(&cluster, 0).await;
        redis.send(&blocks).await;
        for _ in 0..12 {
            let reply = redis.next().await.unwrap();
            assert!(!reply.starts_with('-'), "{reply}");
        }
    };
    futures_util::future::join_all((0..4).map(send)).await;
    assert_eq!(connect(&cluster, 0).await.call("GET done").await, "8");
}

#[tokio::test]
async fn one_script_moves_all_due_jobs_at_scale() {
    const MOVE: &str = "local due = redis.call('zrangebyscore', 'delayed', 0, 1) \
        redis.call('zremrangebyrank', 'delayed', 0, #due - 1) \
        for _, job in ipairs(due) do redis.call('rpush', 'ready', job) end return due";

    let cluster = start("backlogs-due", 1, &[]).await;
    let mut redis = connect(&cluster, 0).await;
    let distinct: fn(usize) -> String = |id| format!("{id:07}").repeat(143);
    // Lua's hash of a string skips this id, so all these jobs collide.
    let alike: fn(usize) -> String = |id| format!("{}{id:07}\"}}", "x".repeat(2_000));

    for (count, job) in [(sized(15_000, 80_000), distinct), (sized(1_500, 5_000), alike)] {
        let jobs = Vec::from_iter((0..count).map(job));
        for part in jobs.chunks(500) {
            assert_eq!(redis.call(&format!("ZADD delayed 1 {}", part.join(" 1 "))).await, ":500");
        }
        redis.call("ZADD delayed 2 later").await;

        let reply = redis.call_args(&["EVAL", MOVE, "0"]).await;
        assert!(reply == format!("[{}]", jobs.join(" ")), "{reply:.200}");
        let length = format!(":{count}");
        assert_replies(&mut redis, &[("LLEN ready", &length), ("ZRANGE delayed 0 -1", "[later]"), ("FLUSHDB", "+OK")]).await;
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_script_that_drains_a_backlog_may_exceed_the_time_limit_but_a_loop_still_ends() {
    const DRAIN: &str = "for i = 0, 29999 do redis.call('TYPE', i); redis.call('GET', i); redis.call('DEL', i, i .. ':logs') end";
    let cluster = start("backlogs-drain", 1, &["--script-time", "100ms", "--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    let mset = |first| format!("MSET{}", String::from_iter((first..first + 100).map(|number| format!(" {number} job"))));
    redis.pipeline(&Vec::from_iter((0..30_000).step_by(100).map(mset))).await;

    for endless in ["redis.call('FLUSHDB'); while true do end", "while true do redis.call('DEL', 0); redis.call('SET', 0, 1) end"] {
        let reply = redis.call_args(&["EVAL", endless, "0"]).await;
        assert!(reply.contains("raise --script-time"), "{reply}");
    }
    assert_eq!(redis.call("DBSIZE").await, ":30000");

    assert_eq!(redis.call_args(&["EVAL", DRAIN, "0"]).await, "nil");
    assert_eq!(redis.call("DBSIZE").await, ":0");
}

#[tokio::test]
async fn a_delivered_job_does_not_return_while_a_script_occupies_its_peer() {
    // The observer keeps the usual timeout of a hold, which is 10 s.
    let mut cluster = Cluster::new("backlogs-held", 2).serving(&[Frontend::Serial]);
    cluster.peers[0].add_flags(&["--script-time", "10m"]);
    let cluster = cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await;
    let mut observer = connect(&cluster, 1).await;
    let mut worker = connect(&cluster, 0).await;
    let mut looping = connect(&cluster, 0).await;
    last_reply(&mut looping, "SELECT 1; GET k").await;

    observer.call("RPUSH jobs a").await;
    assert_eq!(worker.call("LPOP jobs").await, "a");
    looping.send(&encoded(&["EVAL_RO", "while true do end", "0"])).await;

    assert_eq!(observer.call("LLEN jobs").await, ":0");
    assert_eq!(observer.call("BLPOP jobs 12").await, "nil");
}
