//! Function libraries, `redis.setresp` and `server`.

use super::serial::{connect, run, start};
use super::valkey::Valkey;
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, until};
use crate::resp_client::{Redis, encoded};
use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Commands are separated by `; `, and their arguments by spaces. `~` stands for a space in an argument.
#[rustfmt::skip]
const COMPARED: &[&str] = &[
    "FUNCTION LIST; FUNCTION STATS; FUNCTION KILL; FUNCTION x; FUNCTION DELETE; FUNCTION DELETE a; FUNCTION LOAD; FUNCTION DUMP a",
    "FUNCTION FLUSH a; FUNCTION FLUSH a b; FUNCTION FLUSH async; FUNCTION RESTORE; FUNCTION RESTORE a; FUNCTION RESTORE a b",
    "FUNCTION RESTORE a b c; FUNCTION LIST x; FUNCTION LIST LIBRARYNAME; FUNCTION LIST WITHCODE WITHCODE; FUNCTION LOAD x y",
    "FUNCTION LOAD x; FUNCTION LOAD #!lua~name=a; FUNCTION LOAD #!lua\n; FUNCTION LOAD #!lua~name=a~name=b\n; FCALL f 0",
    "FUNCTION LOAD #!lua~x=y\n; FUNCTION LOAD #!js~name=a\n; FUNCTION LOAD #!lua~name=a-b\n; FUNCTION LOAD #!LUA~name=\"a\"\nx(",
    "FUNCTION LOAD #!lua~name=Lib\nredis.register_function('f',function(k,a)return{k,a}end); FUNCTION LIST WITHCODE; FUNCTION STATS",
    "FCALL f 1 k a b; FCALL F 0; FCALL f x; FCALL f -1; FCALL f 2 k; FCALL_RO f 0; FUNCTION LIST LIBRARYNAME l*; FUNCTION DELETE lib",
    "FUNCTION LOAD #!lua~name=Lib\nx; FUNCTION LOAD #!lua~name=b\nredis.register_function('F',function()end)",
    "FUNCTION LOAD REPLACE #!lua~name=Lib\nx(; FLUSHALL; FCALL f 0; FUNCTION LIST LIBRARYNAME b; FUNCTION DELETE Lib; FCALL f 0",
    "MULTI; FUNCTION LOAD #!lua~name=a\nredis.register_function('f',function()return~1~end); FCALL f 0; FUNCTION STATS; EXEC",
];

/// Each is loaded, and its function `f` is called.
const TOP_LEVELS: &[&str] = &[
    "",
    "redis.call('ping')",
    "x = 1",
    "local a = math.abs(1)",
    "redis.register_function()",
    "redis.register_function('f')",
    "redis.register_function('f', 1)",
    "redis.register_function({}, function() end)",
    "redis.register_function('f-', function() end)",
    "redis.register_function{1}",
    "redis.register_function{[true] = 1}",
    "redis.register_function{function_name = {}}",
    "redis.register_function{description = {}}",
    "redis.register_function{callback = 1}",
    "redis.register_function{flags = 1}",
    "redis.register_function{flags = {'x'}}",
    "redis.register_function{}",
    "redis.register_function{function_name = 'f'}",
    "server.register_function('f', function() return KEYS end)",
    "redis.register_function('f', function() x = 1 end)",
    "redis.register_function('f', function()\n return redis.call('incrby', 'k', 'x') end)",
    "redis.register_function{function_name = 'f', callback = function() return redis.call('set', 'k', 1) end, description = 'd', \
     flags = {'allow-stale', 'NO-writes'}}",
];

const SCRIPTS: &[&str] = &[
    "redis.setresp(4)",
    "redis.setresp(3) return {true, false, {big_number = '123'}, {verbatim_string = {format = 'mkd', string = 'x'}}}",
    "return {server == redis, type(server.VALKEY_VERSION_NUM), type(server.SERVER_NAME), true, false}",
    "return {{double = 1.5}, {double = 1e300}, {verbatim_string = {string = 'x'}}}",
    "\nreturn redis.call('incr', 'h')",
    "redis.setresp(3) return {redis.call('hgetall', 'h'), redis.call('smembers', 's'), redis.call('zscore', 'z', 'm')}",
    "redis.setresp(3) return {redis.call('hgetall', 'h').map.f, redis.call('zrange', 'z', 0, -1, 'withscores')}",
    "redis.setresp(3) return {type(redis.call('get', 'no')), type(redis.call('lpop', 'no', 1)), type(redis.call('smembers', 's').set.m)}",
    "redis.setresp(3) return redis.call('xread', 'streams', 'x', 0)",
    "redis.setresp(3) redis.setresp(2) return redis.call('hgetall', 'h')",
    "return redis.call('zscore', 'z', 'm')",
];

fn library(name: &str, function: &str, body: &str) -> String {
    format!("#!lua name={name}\nlocal calls = 0 redis.register_function('{function}', function(keys, args) {body} end)")
}

async fn load(redis: &mut Redis, source: &str) -> String {
    redis.call_args(&["FUNCTION", "LOAD", "REPLACE", source]).await
}

/// Redis names the script or function in an error, and Valkey 9 does not.
fn without_script_name(reply: &str) -> String {
    match reply.split_once(" script: ").zip(reply.rsplit_once(" on @")) {
        Some(((message, _), (_, position))) => format!("{message} {position}"),
        None => reply.to_string(),
    }
}

async fn compare(pair: &mut [Redis; 2], args: &[&str]) {
    let [theirs, ours] = pair;
    let (theirs, ours) = tokio::join!(theirs.call_args(args), ours.call_args(args));
    assert_eq!(without_script_name(&ours), without_script_name(&theirs), "{args:?}");
}

/// Restores the libraries of one server at another, and returns the reply.
async fn copy_libraries(from: &str, to: &str, policy: &str) -> String {
    let mut source = BufReader::new(TcpStream::connect(from).await.unwrap());
    source.write_all(&encoded(&["FUNCTION", "DUMP"])).await.unwrap();
    let mut header = String::new();
    source.read_line(&mut header).await.unwrap();
    let mut payload = vec![0; header[1..].trim().parse::<usize>().unwrap() + 2];
    source.read_exact(&mut payload).await.unwrap();

    let mut target = Redis::connect(to).await;
    let start = format!("*4\r\n$8\r\nFUNCTION\r\n$7\r\nRESTORE\r\n{header}");
    target.send(&[start.as_bytes(), &payload, format!("${}\r\n{policy}\r\n", policy.len()).as_bytes()].concat()).await;
    target.next().await.unwrap()
}

#[tokio::test]
async fn functions_and_resp3_in_lua_behave_as_in_valkey() {
    let cluster = start("functions-differential", 1, &["--sync", "never"]).await;
    let Some(valkey) = Valkey::start(&cluster).await else { return };
    let mut pair = [valkey.connect().await, connect(&cluster, 0).await];

    for version in ["2", "3"] {
        for redis in &mut pair {
            redis.resp3 = version == "3";
            last_reply(redis, &format!("HELLO {version}; FUNCTION FLUSH")).await;
        }
        for command in COMPARED.iter().flat_map(|line| line.split("; ")) {
            let args = Vec::from_iter(command.split(' ').map(|arg| arg.replace('~', " ")));
            compare(&mut pair, &Vec::from_iter(args.iter().map(String::as_str))).await;
        }
        for top_level in TOP_LEVELS {
            compare(&mut pair, &["FUNCTION", "LOAD", "REPLACE", &format!("#!lua name=a\n{top_level}")]).await;
            compare(&mut pair, &["FCALL", "f", "0"]).await;
        }
        compare(&mut pair, &["FUNCTION", "LIST"]).await;

        for redis in &mut pair {
            last_reply(redis, "HSET h f v; SADD s m; ZADD z 1.5 m; XADD x 1 f v").await;
        }
        for script in SCRIPTS {
            compare(&mut pair, &["EVAL", script, "0"]).await;
        }
    }

    let [theirs, ours] = &mut pair;
    let serial = cluster.peers[0].address_of(Frontend::Serial);
    assert_eq!(load(theirs, &library("b", "g", "return 7")).await, "b");
    assert_eq!(load(ours, &library("c", "g", "return 8")).await, "c");
    assert_eq!(copy_libraries(&valkey.address, serial, "APPEND").await, "-ERR Library a already exists");
    assert_eq!(copy_libraries(&valkey.address, serial, "REPLACE").await, "-ERR Function g already exists");
    assert_eq!(ours.call("FCALL g 0").await, ":8");
    assert_eq!(copy_libraries(&valkey.address, serial, "FLUSH").await, "+OK");
    assert_eq!(theirs.call("FUNCTION FLUSH").await, "+OK");
    assert_eq!(copy_libraries(serial, &valkey.address, "APPEND").await, "+OK");
    compare(&mut pair, &["FCALL", "g", "0"]).await;
}

#[tokio::test]
async fn libraries_are_durable_and_the_same_at_every_peer() {
    let mut cluster = start("functions-peers", 3, &[]).await;
    let mut clients = join_all((0..3).map(|peer| connect(&cluster, peer))).await;
    assert_eq!(clients[2].call("SELECT 5").await, "+OK");

    for version in 0..3 {
        assert_eq!(
            load(&mut clients[version], &library("a", "f", &format!("calls = calls + 1 return {{{version}, calls}}"))).await,
            "a"
        );
        for client in &mut clients {
            assert_eq!(client.call("FCALL f 0").await, format!("[:{version} :1]"));
        }
    }

    // Each of the racing loads counts, but only one library gets a contested name.
    let racing = clients.iter_mut().enumerate().map(async |(peer, client)| {
        let name = format!("own{peer}");
        assert_eq!(load(client, &library(&name, &name, "")).await, name);
        load(client, &library(&format!("rival{peer}"), "contested", "")).await
    });
    let replies = join_all(racing).await;
    assert_eq!(replies.iter().filter(|reply| *reply == "-ERR Function contested already exists").count(), 2, "{replies:?}");

    cluster.restart_all().await;
    let mut redis = connect(&cluster, 1).await;
    until("the function runs", async || (redis.call("FCALL f 0").await == "[:2 :1]").then_some(())).await;
    assert_contains(&redis.call("FUNCTION STATS").await, &["libraries_count :5 functions_count :5"]);
}

/// A library of just under this many bytes, all of them code. Its function `job_N` adds N to a key.
fn large_library(bytes: usize) -> String {
    let mut source = String::from("#!lua name=large\n");
    for number in 0.. {
        let checks = (0..20).map(|field| format!("if args[{field}] == 'state_{number}' then return keys[{field}] .. ':id' end\n"));
        let body = format!("{}return redis.call('incrby', 'total', {number})", String::from_iter(checks));
        let function = format!("redis.register_function('job_{number}', function(keys, args)\n{body}\nend)\n");
        if source.len() + function.len() > bytes {
            break;
        }
        source += &function;
    }
    source
}

#[tokio::test]
async fn one_library_may_take_the_room_of_all() {
    let cluster = start("functions-large", 2, &["--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    assert_eq!(load(&mut redis, &large_library((1 << 20) - 100)).await, "large");
    assert_eq!(connect(&cluster, 1).await.call("FCALL job_700 0").await, ":700");

    let other = library("other", "f", &" ".repeat(2_000));
    assert_contains(&load(&mut redis, &other).await, &["-ERR", "all together may take 1048576"]);
    assert_eq!(redis.call("FCALL job_1 0").await, ":701");
}

#[tokio::test]
async fn a_large_library_arrives_on_every_way_in() {
    let source = start("functions-large-source", 1, &["--sync", "never"]).await;
    let from = source.peers[0].address_of(Frontend::Serial);
    let large = large_library(147_000);
    let mut redis = connect(&source, 0).await;
    assert_eq!(load(&mut redis, &large).await, "large");
    assert_eq!(load(&mut redis, &library("small", "f", "return 7")).await, "small");
    run(&source, "backup $/backup", 0).await;

    let target = Cluster::new("functions-large-target", 1).serving(&[Frontend::Serial]).form().await;
    let to = target.peers[0].address_of(Frontend::Serial);
    let mut redis = connect(&target, 0).await;
    let commands = [format!("restore {}/backup", source.folder.path().display()), format!("load redis://{from} --serial")];

    assert_eq!(copy_libraries(from, to, "FLUSH").await, "+OK");
    assert_eq!(redis.call("FCALL job_0 0").await, ":0");
    for command in &commands {
        assert_eq!(redis.call("FUNCTION DELETE large").await, "+OK");
        assert_contains(&run(&target, command, 0).await, &["function libraries: 1 created, 1 matching"]);
        assert_eq!(redis.call("FCALL job_0 0").await, ":0");
    }
}

#[tokio::test]
async fn functions_keep_to_their_limits_their_order_and_their_callers_rights() {
    let cluster = start("functions-limits", 1, &["--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    for (top_level, reason) in [
        ("while true do end", "FUNCTION LOAD timeout"),
        ("local s = 'x' while true do s = s .. s end", "too much memory"),
        ("local function f() return 1 + f() end f()", "Error registering functions"),
        ("for i = 1, 2 do redis.register_function('f', function() end) end", "already exists in the library"),
        ("redis.register_function{function_name = 'f', callback = function() end, description = ('x'):rep(3e5)}", "at most"),
        (&" ".repeat(1 << 20), "a library must be at most"),
        (&format!("local a return {}a", "a or ".repeat(200_000)), "at most 45000 of the words"),
    ] {
        assert_contains(&load(&mut redis, &format!("#!lua name=a\n{top_level}")).await, &["-ERR", reason]);
    }

    let source = library("a", "run", "redis.call('incr', 'app:calls') return redis.call(unpack(args))");
    redis.send(&[encoded(&["FUNCTION", "LOAD", &source]), encoded(&["FCALL", "run", "0", "GET", "app:calls"])].concat()).await;
    assert_eq!([redis.next().await.unwrap(), redis.next().await.unwrap()], ["a", "1"]);
    assert_eq!(
        redis.call("FCALL run 0 INCRBY k x").await,
        "-ERR value is not an integer or out of range script: run, on @user_function:2."
    );
    for block in ["MULTI; FCALL run 0 PING; FUNCTION FLUSH; EXEC", "WATCH k; MULTI; FUNCTION FLUSH; EXEC"] {
        assert_contains(&last_reply(&mut redis, block).await, &["-EXECABORT"]);
    }

    // A call with this many arguments starts over, and must not count twice.
    for count in [7_990, 7_996, 8_000] {
        let body = format!("local t = {{}} for i = 1, {count} do t[i] = 'f' end return #redis.call('hmget', 'k', unpack(t))");
        assert_eq!(redis.call_args(&["EVAL", &format!("redis.call('incr', 'runs') {body}"), "0"]).await, format!(":{count}"));
    }
    assert_replies(&mut redis, &[("GET runs", "3"), ("EVAL return(server.REDIS_VERSION) 0", "7.4.0")]).await;

    let mut subscriber = connect(&cluster, 0).await;
    subscriber.call("SSUBSCRIBE news").await;
    let commands = ["FCALL run 0 SPUBLISH news first", "SPUBLISH news second"].map(String::from);
    assert_eq!(redis.pipeline(&commands).await, [":1", ":1"]);
    assert_eq!(subscriber.next().await.unwrap(), "[smessage news first]");
    assert_eq!(subscriber.next().await.unwrap(), "[smessage news second]");

    // These calls share their batches, and nothing tells beforehand that they publish.
    assert_eq!(load(&mut redis, &library("b", "send", "return redis.call('spub' .. 'lish', 'news', args[1])")).await, "b");
    redis.pipeline(&Vec::from_iter((0..2_000).map(|number| format!("FCALL send 0 {number}")))).await;
    for number in 0..2_000 {
        assert_eq!(subscriber.next().await.unwrap(), format!("[smessage news {number}]"));
    }
    assert_contains(&Redis::connect(cluster.peers[0].resp()).await.call("FCALL run 0").await, &["-ERR", "serial port"]);

    let token = run(&cluster, "token create app --rights write --prefix app:", 0).await;
    assert_eq!(redis.call(&format!("AUTH {}", token.trim())).await, "+OK");
    for denied in ["FCALL run 0 GET secret", "FUNCTION FLUSH", "FUNCTION DELETE a", "FUNCTION LOAD x", "FUNCTION RESTORE x"] {
        assert_contains(&redis.call(denied).await, &["-NOPERM"]);
    }
    assert_contains(&last_reply(&mut redis, "MULTI; FUNCTION FLUSH; EXEC").await, &["[-NOPERM"]);
    assert_eq!(redis.call("FCALL run 0 GET app:calls").await, "4");
    for (command, expected) in [
        ("SET app:key 1", "true"),
        ("GET secret", "false"),
        ("MGET app:key secret", "false"),
        ("PUBLISH news 1", "false"),
        ("GET", "-ERR Wrong number of args"),
        ("NOPE", "-ERR Invalid command"),
        ("", "-ERR Please specify"),
    ] {
        let reply = redis.call(format!("EVAL return(tostring(redis.acl_check_cmd(unpack(ARGV)))) 0 {command}").trim_end()).await;
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
    assert_contains(&redis.call("FUNCTION LIST").await, &["library_name a"]);
    assert_contains(&redis.call("FUNCTION DUMP").await, &["name=a"]);
}
