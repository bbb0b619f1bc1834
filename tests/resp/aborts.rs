//! A failure that only henge has undoes its whole script or block, on both ports. One that Redis has too does not.

use super::last_reply;
use super::scripts::generated::LIST_FUNCTIONS;
use super::servers::Servers;
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use crate::resp_client::Redis;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const PORTS: [Frontend; 2] = [Frontend::Resp, Frontend::Serial];

async fn start(name: &str, flags: &[&str]) -> Cluster {
    let cluster = Cluster::new(name, 1).serving(&PORTS).flags(&[&["--resp-allow", "scripts"], flags].concat());
    cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await
}

/// Runs a script that writes, and then runs `body`. Returns its reply, and whether the write has stayed.
async fn write_and(redis: &mut Redis, body: &str) -> (String, bool) {
    let reply = redis.call_args(&["EVAL", &format!("redis.call('set', KEYS[1], 'v') {body}"), "1", "k"]).await;
    (reply, redis.call("DEL k").await == ":1")
}

#[tokio::test]
async fn a_script_is_undone_unless_it_catches_the_failure_or_redis_has_it_too() {
    let cluster = start("aborts-scripts", &[]).await;
    for port in PORTS {
        let mut redis = Redis::connect(cluster.peers[0].address_of(port)).await;
        for body in [
            "redis.set_repl(redis.REPL_NONE)",
            "cjson.new()",
            "loadstring('return 1')",
            "cmsgpack.unpack(('1'):rep(7500))",
            "struct.unpack(('b'):rep(7500), ('1'):rep(7500))",
            "string.find(('a'):rep(300), ('a?'):rep(300))",
            "redis.call('bgsave')",
            "redis.call('info')",
            "redis.call('setrange', 'k', 2e7, 'x')",
            "redis.call('bitfield', 'k', 'set', 'u8', 2e8, 1)",
            "redis.call('del', 'k') redis.call('zadd', 'k', 1, 'a') redis.call('zadd', 'k', '0x10', 'a')",
            "redis.call('publish', ('c'):rep(2000), 'x')",
            "return redis.pcall('bgsave')",
            "if not pcall(redis.set_repl, 0) then error('in other words') end",
        ] {
            let (reply, has_written) = write_and(&mut redis, body).await;
            assert!(reply.starts_with('-') && !has_written, "{body}: {reply}");
        }

        for body in [
            "pcall(redis.set_repl, 0)",
            "redis.pcall('bgsave')",
            "if cjson.new then cjson.new() end",
            "error(redis.call('get', 'k').err or 'its own')",
            "misspelt()",
            "cjson.decode('{')",
            "cmsgpack.unpack('\\145')",
            "bit.band(1, {})",
            "redis.call('incr', 'k')",
            "redis.call('sadd', 'k', 'm')",
            "redis.call('set', 'k', 'v', 'ex', 0)",
            "redis.call('expire', 'k', 1e10)",
            "redis.call('set', 'k', 'v', 'ex', 1e10)",
        ] {
            let (reply, has_written) = write_and(&mut redis, body).await;
            assert!(has_written, "{body}: {reply}");
        }
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_block_is_undone_whole_and_its_neighbours_are_not() {
    let cluster = start("aborts-blocks", &["--script-time", "100ms"]).await;
    for port in PORTS {
        let mut redis = Redis::connect(cluster.peers[0].address_of(port)).await;
        for failing in [
            "SETRANGE k 20000000 x",
            "EVAL return(1) 0; SETRANGE k 20000000 x",
            "EVAL cjson.new() 0",
            "EVAL while(true)do(type)(1)end 0",
        ] {
            let commands = format!("MULTI; SET k a; EXEC; MULTI; SET k b; {failing}; SET k c; EXEC; GET k");
            let replies = redis.pipeline(&Vec::from_iter(commands.split("; ").map(String::from))).await;
            assert!(matches!(&replies[..], [.., exec, get] if exec.starts_with("-ERR") && get == "a"), "{failing}: {replies:?}");
        }
        assert_eq!(last_reply(&mut redis, "MULTI; SET k b; INCR k; EVAL error('own') 0; EXEC; GET k").await, "b");
    }
    cluster.check_events();
}

#[tokio::test]
async fn each_function_of_redis_is_there_or_undoes_its_caller() {
    let Some(mut servers) = Servers::start("aborts-functions").await else { return };
    let mut redis = servers.connect(Frontend::Serial).await;

    let listed = servers.redis.call_args(&["EVAL", LIST_FUNCTIONS, "0"]).await;
    assert_contains(&listed, &["loadstring", "cjson.new", "string.dump"]);
    for name in listed.trim_matches(['[', ']']).split(' ').filter(|name| !name.starts_with("__")) {
        let (reply, has_written) = write_and(&mut redis, &format!("return type(assert({name}))")).await;
        assert_eq!(reply == "function", has_written, "{name}: {reply}");
    }
}

#[tokio::test]
async fn json_is_decoded_as_by_redis() {
    const SHOW: &str = "local ok, value = pcall(cjson.decode, (ARGV[1]:gsub('~', '\\255'))) \
        if not ok then return 'refused' end \
        if type(value) == 'number' then return value ~= value and 'nan' or string.format('%.17g', value) end \
        local is_finite, text = pcall(cjson.encode, value) return is_finite and redis.sha1hex(text)";
    const NUMBER: &str = "0|1|25|-|+|.|e|E3|0x|f|p|NaN|nan(a)|inf|Infinity| |\0";
    const TEXT: &str = "a|\t|\n|\x7f|~|é|/|\\|\\n|\\/|\\u|00e9|\\u0000|\\ud83d|\\ude00|\"|\0";
    const STRUCTURE: &str = "[|]|{|}|,|:|\"a\"|\"a\":|1|NaN|null|true|[]| ";

    let Some(mut servers) = Servers::start("aborts-json").await else { return };
    let mut redis = servers.connect(Frontend::Serial).await;

    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut texts = Vec::from([1_000, 1_001].map(|depth| "[".repeat(depth) + &"]".repeat(depth)));
    texts.extend([r#"{"a":NaN}"#, "\"\t~\"", r#""\ud83d\ude00""#, "-0x1.8p3"].map(String::from));
    for (frame, pieces) in [("#", NUMBER), ("\"#\"", TEXT), ("[#]", STRUCTURE), ("{\"b\":#}", STRUCTURE)].repeat(300) {
        let pieces = Vec::from_iter(pieces.split('|'));
        let inside = String::from_iter((0..rng.random_range(1..4)).map(|_| *pieces.choose(rng).unwrap()));
        texts.push(frame.replace('#', &inside));
    }

    for text in texts {
        let args = ["EVAL", SHOW, "0", &text];
        assert_eq!(redis.call_args(&args).await, servers.redis.call_args(&args).await, "{text:?}");
    }
}

#[tokio::test]
async fn an_abort_is_a_warning_and_an_option_raises_the_limit() {
    const LARGE: &str = "local s, t = ('x'):rep(1000):rep(1000), {} for i = 1, 50 do t[i] = s .. i end return #t";

    for port in PORTS {
        let cluster = start("aborts-warning", &["--memory", "128MiB"]).await;
        let peer = &cluster.peers[0];
        let status = async || henge(&["status", "--wide", "--peer", &peer.address]).await.stdout;
        let mut redis = Redis::connect(peer.address_of(port)).await;
        write_and(&mut redis, "error('its own')").await;
        assert!(!status().await.contains("aborted"));

        assert_contains(&write_and(&mut redis, LARGE).await.0, &["--script-memory", "nothing was written"]);
        assert_contains(&status().await, &["warning", "aborted scripts or blocks: 1,"]);
        assert_contains(&peer.stderr(), &["was aborted", "--script-memory"]);
        last_reply(&mut redis, "MULTI; SETRANGE k 20000000 x; EXEC").await;
        assert_contains(&status().await, &["aborted scripts or blocks: 2,"]);
    }

    let cluster = start("aborts-raised", &["--memory", "128MiB", "--script-memory", "128MiB"]).await;
    for port in PORTS {
        let mut redis = Redis::connect(cluster.peers[0].address_of(port)).await;
        assert_eq!(write_and(&mut redis, LARGE).await, (":50".into(), true));
    }
}
