//! Lua scripts: their atomicity, limits and isolation. `differential.rs` compares their results with Redis.

use super::resp_cluster;
use crate::harness::henge;
use crate::resp_client::{Redis, encoded};
use std::collections::BTreeSet;
use tokio::task::JoinSet;

const ARGUMENTS: &[&str] = &["--resp-allow", "scripts", "--sync", "never"];

#[tokio::test]
async fn racing_scripts_each_see_the_last_write() {
    let (cluster, addresses) = resp_cluster("resp-scripts-race", 4, ARGUMENTS).await;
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
    let (cluster, addresses) = resp_cluster("resp-scripts-limits", 1, ARGUMENTS).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    // On a busy machine, a script may reach the limits of time first.
    let is_timeout = |reply: &str| reply.contains("ran for more than") || reply.starts_with("-RETRY too many long scripts");
    for (body, reason) in [
        ("while true do end", "ran for more than"),
        ("while true do pcall(function() while true do end end) end", "ran for more than"),
        ("xpcall(error, function() while true do end end)", "ran for more than"),
        ("table.sort({1, 2}, function() while true do end end)", "ran for more than"),
        ("tostring(setmetatable({}, {__tostring = function() while true do end end}))", "ran for more than"),
        ("table.insert({}, -1e15, 1)", "memory|ran for more than"),
        ("local t = {} while true do t[#t + 1] = {} end", "bytes of memory"),
        ("local s = 'x' while true do pcall(function() s = s .. s end) end", "built a string"),
        ("local a = ('\\0'):rep(1e6) local b = a .. 'x' while a < b do end", "ran for more than"),
        ("local e, r = {}, {} for i = 1, 2000 do r[i] = {set = e} end return r", "bytes of memory"),
        ("cjson.decode(('['):rep(200) .. (']'):rep(200))", "nested"),
        ("redis.pcall('hset', KEYS[1], 'f', ('x'):rep(1.5e6))", "string above"),
        ("pcall(string.rep, 'x', 1e9)", "bytes of memory"),
        ("local function f() return 1 + f() end pcall(f)", "memory|stack"),
        ("local function f() pcall(f) end f()", "memory|stack"),
        ("pcall(string.find, ('a'):rep(50), ('a*'):rep(30) .. 'b')", "pattern"),
        ("local t = {} t[1] = t return t", "nested"),
        ("local t = {} for i = 1, 60 do t = {t, t} end return t", "bytes of memory"),
        ("redis.pcall('get', 'other')", "undeclared key 'other'"),
        ("redis.pcall('keys', '*')", "only the keys that it declares"),
        ("redis.call('lpush', KEYS[1], 1)", "lists and streams are not supported"),
        ("for i = 1, 300 do redis.call('set', KEYS[1], i) end", "more than 256 writes"),
    ] {
        let reply = redis.call_args(&["EVAL", &format!("redis.call('set', KEYS[1], 1) {body}"), "1", "k"]).await;
        assert!(reason.split('|').any(|reason| reply.contains(reason)) || is_timeout(&reply), "{body}: {reply}");
        assert_eq!(redis.call("EXISTS k").await, ":0", "{body}");
    }
    assert!(redis.call_args(&["EVAL", &" ".repeat(200_000), "0"]).await.starts_with("-ERR a script must be at most"));
    assert!(redis.call("EVAL return{err=('x'):rep(1e6)} 0").await.len() < 5_000);
    assert!(redis.call_args(&["EVAL", "\x1bLuaT", "0"]).await.starts_with("-ERR Error compiling"));
    cluster.check_events();
}

#[tokio::test]
async fn other_clients_are_served_while_a_script_loops() {
    let (cluster, addresses) = resp_cluster("resp-scripts-turns", 1, &[ARGUMENTS, &["--frontend-threads", "0"]].concat()).await;
    let (mut looping, mut other) = (Redis::connect(&addresses[0]).await, Redis::connect(&addresses[0]).await);
    looping.send(&encoded(&["EVAL", "while true do end", "1", "a"])).await;
    let (looping, mut served) = (tokio::spawn(async move { looping.next().await }), 0);
    while !looping.is_finished() {
        served += 1;
        assert_eq!(other.call("EVAL return(redis.call('incr',KEYS[1])) 1 b").await, format!(":{served}"));
    }
    assert!(served > 3 && looping.await.unwrap().unwrap().ends_with("the script wrote nothing"), "{served}");
    cluster.check_events();
}

#[tokio::test]
async fn a_script_leaves_nothing_for_the_next() {
    let (cluster, addresses) = resp_cluster("resp-scripts-state", 1, ARGUMENTS).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    let attempts = "for _, t in ipairs({_G, string, table, math, redis, cjson, bit, (...), getmetatable('')}) do \
         pcall(function() t.x = 1 end) pcall(rawset, t, 'x', 1) pcall(table.insert, t, 1) pcall(setmetatable, t, {}) \
         pcall(function() select(2, pairs(t)).x = 1 end) pcall(function() getmetatable(t).__index.x = 1 end) end";
    assert!(redis.call("EVAL _ENV={} 0").await.contains("'_ENV' is a reserved name"));
    assert_eq!(redis.call_args(&["EVAL", attempts, "0"]).await, "nil");
    let check = "for _, t in ipairs({_G, string, table, math, redis, cjson, bit, (...)}) do \
         if rawget(t, 'x') or rawget(t, 1) then return 'changed' end end return ('').x or 'clean'";
    assert_eq!(redis.call_args(&["EVAL", check, "0"]).await, "clean");
    for name in ["load", "loadstring", "dofile", "loadfile", "os", "io", "package", "debug", "coroutine", "collectgarbage"] {
        assert!(redis.call(&format!("EVAL return({name}) 0")).await.contains("nonexistent global variable"), "{name}");
    }
    assert_eq!(redis.call("EVAL return(string.dump) 0").await, "nil");
    cluster.check_events();
}

#[tokio::test]
async fn the_commands_of_a_script_have_the_rights_of_its_token() {
    let (cluster, addresses) = resp_cluster("resp-scripts-rights", 1, ARGUMENTS).await;
    let mut redis = Redis::connect(&addresses[0]).await;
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
