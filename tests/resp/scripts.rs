//! Lua scripts: their atomicity, limits and isolation. `differential.rs` compares their results with Redis.

pub(super) mod generated;
mod lanes;

use super::metered::Metered;
use crate::harness::http::Request;
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use crate::resp_client::{Redis, encoded};
use std::collections::BTreeSet;
use tokio::task::JoinSet;

const ARGUMENTS: &[&str] = &["--resp-allow", "scripts", "--sync", "never", "--script-time", "300ms"];

#[tokio::test]
async fn racing_scripts_each_see_the_last_write() {
    let cluster = Cluster::new("resp-scripts-race", 4).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let addresses = cluster.resp_addresses();
    let script = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) \
         if ARGV[1] == 'stop' then redis.call('get', 'other') end return n";
    let mut clients = JoinSet::new();
    for (number, address) in addresses.iter().cycle().take(24).cloned().enumerate() {
        clients.spawn(async move {
            let (mut redis, mut replies) = (Redis::connect(&address).await, Vec::new());
            for _ in 0..20 {
                replies.push(redis.call_args(&["EVAL", script, "1", "n", if number < 4 { "stop" } else { "" }]).await);
            }
            replies
        });
    }
    let (stopped, counts): (Vec<_>, Vec<_>) =
        clients.join_all().await.concat().into_iter().partition(|it| it.contains("undeclared"));
    assert_eq!((stopped.len(), BTreeSet::from_iter(counts)), (80, (1..=400).map(|count| format!(":{count}")).collect()));
    cluster.check_events();
}

#[tokio::test]
async fn a_script_beyond_a_limit_is_stopped_and_writes_nothing() {
    let cluster = Cluster::new("resp-scripts-limits", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    // A script's time is processor time. Each of those that must reach another limit needs only a fraction of it.
    for (body, reason) in [
        ("while true do end", "ran for more than"),
        ("while true do pcall(function() while true do end end) end", "ran for more than"),
        ("xpcall(error, function() while true do end end)", "ran for more than"),
        ("table.sort({1, 2}, function() while true do end end)", "ran for more than"),
        ("tostring(setmetatable({}, {__tostring = function() while true do end end}))", "ran for more than"),
        ("table.insert({}, -2e9, 1)", "bytes of memory"),
        ("local t = {} while true do t[#t + 1] = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0} end", "bytes of memory"),
        ("local s = 'x' while true do pcall(function() s = s .. s end) end", "bytes of memory"),
        ("local a = ('\\0'):rep(1e6) local b = a .. 'x' while a < b do end", "ran for more than"),
        (
            "local e = {} for i = 1, 1e5 do e[i] = 1 end for i = 1, 1e5 do e[i] = nil end \
             local r = {} for i = 1, 3e4 do r[i] = {set = e} end return r",
            "ran for more than",
        ),
        ("xpcall(function() while true do end end, function() while true do end end)", "ran for more than"),
        ("local function f() table.sort({1, 2}, f) end pcall(f)", "stack overflow"),
        ("local function f() return (('a'):gsub('a', f)) end pcall(f)", "stack overflow"),
        ("cmsgpack.unpack(('\\145'):rep(200) .. '1')", "nested"),
        ("redis.pcall('hset', KEYS[1], 'f', ('x'):rep(1.5e6))", "string above"),
        ("pcall(string.rep, ('x'):rep(1000), 1e6)", "bytes of memory"),
        ("local function f() return 1 + f() end pcall(f)", "stack overflow"),
        ("local function f() pcall(f) end f()", "stack overflow"),
        ("pcall(string.find, ('a'):rep(50), ('a*'):rep(30) .. 'b')", "pattern"),
        ("local t = {} t[1] = t return t", "nested"),
        ("local t = {('x'):rep(1000)} for i = 1, 60 do t = {t, t} end return t", "bytes of memory"),
        ("redis.pcall('get', 'other')", "undeclared key 'other'"),
        ("redis.pcall('keys', '*')", "only the keys that it declares"),
        ("redis.call('lpush', KEYS[1], 1)", "need the serial port"),
        ("for i = 1, 300 do redis.call('del', KEYS[1]) redis.call('set', KEYS[1], i) end", "more than 256 writes"),
    ] {
        let reply = redis.call_args(&["EVAL", &format!("redis.call('set', KEYS[1], 1) {body}"), "1", "k"]).await;
        assert!(reply.contains(reason), "{body}: {reply}");
        assert_eq!(redis.call("EXISTS k").await, ":0", "{body}");
    }
    assert!(redis.call_args(&["EVAL", &" ".repeat(200_000), "0"]).await.starts_with("-ERR a script must be at most"));
    assert!(redis.call("EVAL return{err=('x'):rep(1e6)} 0").await.len() < 5_000);
    assert!(redis.call_args(&["EVAL", "\x1bLuaT", "0"]).await.starts_with("-ERR Error compiling"));
    cluster.check_events();
}

#[tokio::test]
async fn other_clients_are_served_while_a_script_loops() {
    let cluster = Cluster::new("resp-scripts-turns", 1)
        .serving(&[Frontend::Resp])
        .flags(&[ARGUMENTS, &["--frontend-threads", "0"]].concat())
        .form()
        .await;
    let (mut looping, mut other) = (Redis::connect(cluster.peers[0].resp()).await, Redis::connect(cluster.peers[0].resp()).await);
    looping.send(&encoded(&["EVAL", "while true do end", "1", "a"])).await;
    let (looping, mut served) = (tokio::spawn(async move { looping.next().await }), 0);
    while !looping.is_finished() {
        served += 1;
        assert_eq!(other.call("EVAL return(redis.call('incr',KEYS[1])) 1 b").await, format!(":{served}"));
    }
    assert!(served > 3 && looping.await.unwrap().unwrap().ends_with("nothing was written"), "{served}");
    cluster.check_events();
}

#[tokio::test]
async fn a_script_leaves_nothing_for_the_next() {
    let cluster = Cluster::new("resp-scripts-state", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let attempts = "for _, t in ipairs({_G, string, table, math, redis, cjson, bit, getmetatable('')}) do \
         pcall(function() t.x = 1 end) pcall(rawset, t, 'x', 1) pcall(table.insert, t, 1) pcall(setmetatable, t, {}) \
         pcall(function() select(2, pairs(t)).x = 1 end) pcall(function() getmetatable(t).__index.x = 1 end) end";
    assert!(redis.call("EVAL _ENV={} 0").await.contains("readonly table"));
    assert_eq!(redis.call_args(&["EVAL", attempts, "0"]).await, "nil");
    let check = "for _, t in ipairs({_G, string, table, math, redis, cjson, bit, getmetatable('')}) do \
         if rawget(t, 'x') or rawget(t, 1) then return 'changed' end end return ('').x or 'clean'";
    assert_eq!(redis.call_args(&["EVAL", check, "0"]).await, "clean");
    for name in "load loadstring dofile loadfile os io package debug coroutine collectgarbage getfenv setfenv newproxy".split(' ') {
        assert!(redis.call(&format!("EVAL return({name}) 0")).await.contains("nonexistent global variable"), "{name}");
    }
    assert_eq!(redis.call("EVAL return(string.dump)or(('').dump) 0").await, "nil");
    cluster.check_events();
}

#[tokio::test]
async fn the_commands_of_a_script_have_the_rights_of_its_token() {
    let cluster = Cluster::new("resp-scripts-rights", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let eval = |call: &str, key: &str| format!("EVAL return(redis.call({call})) 1 {key}");
    for (rights, written) in [("read", "-NOPERM "), ("write", "+OK")] {
        let flags = ["token", "create", rights, "--peer", &cluster.peers[0].address, "--rights", rights, "--prefix", "a"];
        assert_eq!(redis.call(&format!("AUTH {}", henge(&flags).await.stdout.trim())).await, "+OK");
        assert_eq!(redis.call(&eval("'get',KEYS[1]", "a")).await, "nil");
        assert!(redis.call(&eval("'set',KEYS[1],1", "a")).await.starts_with(written), "{rights}");
        for refused in [eval("'get',KEYS[1]", "b"), eval("'get','b'", "a"), "SCRIPT FLUSH".into()] {
            assert!(redis.call(&refused).await.starts_with("-NOPERM "), "{rights}: {refused}");
        }
    }
    cluster.check_events();
}

#[tokio::test]
async fn only_a_refused_script_counts_as_denied() {
    let metered = Metered::start("resp-scripts-denied", 1, &["--resp-allow", "scripts"]).await;
    let mut redis = Redis::connect(&metered.addresses[0]).await;
    let token = henge(&["token", "create", "reader", "--peer", &metered.cluster.peers[0].address, "--rights", "read"]).await.stdout;
    assert_eq!(redis.call(&format!("AUTH {}", token.trim())).await, "+OK");

    for (command, reply, denied) in [("get", "nil", 0), ("del", "-NOPERM ", 1)] {
        assert!(redis.call(&format!("EVAL return(redis.call('{command}',KEYS[1])) 1 k")).await.starts_with(reply));
        let request = Request::new("GET /metrics").header("authorization", format!("Bearer {}", token.trim()));
        let metrics = metered.http(0).send(request).await.text();
        assert!(metrics.contains(&format!("henge_access_denied_total{{check=\"authorization\"}} {denied}\n")), "{metrics}");
    }
}

#[tokio::test]
async fn a_table_has_one_order_at_all_peers() {
    let cluster = Cluster::new("resp-scripts-order", 3).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let addresses = cluster.resp_addresses();
    let script = "local t, names = {id = 1, name = 'a', ts = 2, tokens = 3, user = 4, count = 5}, '' \
         for name in pairs(t) do names = names .. name end return redis.call('sadd', KEYS[1], cjson.encode(t), names)";

    for (address, added) in addresses.iter().zip([":2", ":0", ":0"]) {
        assert_eq!(Redis::connect(address).await.call_args(&["EVAL", script, "1", "k"]).await, added);
    }
    cluster.check_events();
}

#[tokio::test]
async fn inputs_that_crash_or_hang_plain_lua_get_a_reply() {
    let cluster = Cluster::new("resp-scripts-hostile", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let parameters = Vec::from_iter((0..190).map(|index| format!("p{index}"))).join(",");
    let powers = String::from_iter((0..30).map(|exponent| format!("[2^{exponent}] = 1, ")));

    for (script, expected) in [
        ("return {unpack({}, -2^31, 2^31 - 1)}", "too many results"),
        ("return {unpack({}, 0, 2^31 - 1)}", "too many results"),
        ("return {unpack({[2^31 - 1] = 5}, 2^31 - 1, 2^31 - 1)}", "[:5]"),
        ("return {unpack({[-2^31] = 5}, -2^31, -2^31)}", "[:5]"),
        ("return bit.tohex(255, -2^31)", "000000FF"),
        ("return {('a'):rep(3e5):find(('a?'):rep(3e5))}", "pattern too complex"),
        ("return #(''):rep(2^31 - 1)", ":0"),
        ("table.insert({}, 2^31, 1)", "bytes of memory"),
        ("local t = {} t[1] = t return {cjson.encode(t)}", "excessive nesting"),
        ("local t = {} for i = 1, 7997 do t[i] = 'x' end redis.call(unpack(t))", "Unknown Redis command"),
        (&format!("table.remove({{{powers}}}, 1)"), "bytes of memory"),
        (&format!("local function f({parameters}, ...) return 1 + f() end f()"), "nothing was written"),
        (&format!("return {}", "(".repeat(100_000)), "too many syntax levels"),
        // The collector runs while the first token is read.
        (&format!("{} error", "a".repeat(120_000)), "user_script:1: '=' expected"),
    ] {
        let reply = redis.call_args(&["EVAL", script, "0"]).await;
        assert!(reply.contains(expected), "{script:.100}: {reply}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_command_takes_all_the_values_that_unpack_can_return() {
    let cluster = Cluster::new("resp-scripts-arguments", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;

    for count in 7_975..=8_000 {
        for call in ["call", "pcall"] {
            let script =
                format!("local t = {{}} for i = 1, {count} do t[i] = 'f' end return #redis.{call}('hmget', 'k', unpack(t))");
            assert_eq!(redis.call_args(&["EVAL", &script, "1", "k"]).await, format!(":{count}"));
        }
    }
    cluster.check_events();
}

#[tokio::test]
async fn the_cache_keeps_the_order_of_a_pipeline_and_no_script_that_does_not_compile() {
    let cluster = Cluster::new("resp-scripts-cache", 1).serving(&[Frontend::Resp]).flags(ARGUMENTS).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let valid = redis.call("EVAL return(redis.sha1hex(ARGV[1])) 0 return(1)").await;
    let invalid = redis.call("EVAL return(redis.sha1hex(ARGV[1])) 0 return(").await;

    let commands = ["SCRIPT LOAD return(1)".into(), format!("EVALSHA {valid} 0"), "SCRIPT FLUSH".into()];
    assert_eq!(redis.pipeline(&commands).await, [&valid, ":1", "+OK"]);
    assert!(redis.call("SCRIPT LOAD return(").await.starts_with("-ERR Error compiling"));
    assert_eq!(redis.call(&format!("SCRIPT EXISTS {valid} {invalid}")).await, "[:0 :0]");
    cluster.check_events();
}

#[tokio::test]
async fn the_sharded_port_runs_scripts_unless_they_are_turned_off() {
    for (flags, reply) in [(&[][..], ":1"), (&["--resp-allow", "flush"], ":1"), (&["--resp-no-scripts"], "--resp-no-scripts")] {
        let cluster = Cluster::new("resp-scripts-default", 1).serving(&[Frontend::Resp]).flags(flags).form().await;
        let mut redis = Redis::connect(cluster.peers[0].resp()).await;
        assert_contains(&redis.call_args(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]).await, &[reply]);
    }
}
