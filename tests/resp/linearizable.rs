//! `--resp-linearizable`. `differential.rs` and `races.rs` also run the commands on such keys.

use super::metered::{Metered, race};
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Folder, Frontend, Process, free_base_port, until};
use crate::resp_client::Redis;
use rustix::process::Signal;

#[tokio::test]
async fn only_keys_with_a_listed_prefix_need_a_majority() {
    let mut peers = Metered::start("resp-linearizable", 5, &["--resp-r", "1", "--resp-w", "1"]).await;
    // Each of the three peers that stay up gets the option in another way.
    let config = peers.cluster.folder.path().join("henge.toml");
    std::fs::write(&config, "resp-linearizable = ['lock:', 'limit:']").expect("a file");
    let [by_flags, by_file, by_variable, ..] = &mut peers.cluster.peers[..] else { unreachable!() };
    by_flags.arguments.extend(["--resp-linearizable", "lock:", "--resp-linearizable", "limit:"].map(String::from));
    by_file.arguments.extend(["--config".to_string(), config.display().to_string()]);
    // The variable holds one prefix, which may contain commas.
    by_variable.wrapper = ["env", "HENGE_RESP_LINEARIZABLE=l"].map(String::from).into();
    for peer in [by_flags, by_file, by_variable] {
        peer.stop().await;
        peer.start().await;
    }
    peers.cluster.linked().await;
    let mut tags = (0..).map(|number| format!("{{{number}}}"));
    let (tag, survivor) = loop {
        let tag = tags.next().expect("a number");
        if let [survivor] = Vec::from_iter(peers.owners(&tag).await.into_iter().filter(|owner| *owner < 3))[..] {
            break (tag, survivor);
        }
    };
    let (mut redis, plain) = (Redis::connect(&peers.addresses[survivor]).await, format!("plain:lock:{tag}"));
    assert_eq!(last_reply(&mut redis, &format!("SET lock:{tag} 1; INCR limit:{tag}")).await, ":1");
    // One owner cannot confirm that a key is missing, so these must exist.
    assert_replies(&mut redis, &[(&format!("INCR {plain}n"), ":1"), (&format!("SADD {plain}s m"), ":1")]).await;

    for peer in &mut peers.cluster.peers[3..] {
        peer.kill().await;
    }
    peers.cluster.linked().await;
    for (peer, address) in peers.addresses[..3].iter().enumerate() {
        let mut redis = Redis::connect(address).await;
        assert_eq!(last_reply(&mut redis, &format!("SET {plain} {peer}; GET {plain}")).await, peer.to_string());
        let next = format!(":{}", peer + 2);
        assert_replies(&mut redis, &[(&format!("INCR {plain}n"), &next), (&format!("SADD {plain}s {peer}"), ":1")]).await;
        let mut commands = Vec::new();
        for key in [format!("lock:{tag}"), format!("limit:{tag}")] {
            let reads = ["GET #", "MGET # #2", "EXISTS #", "TTL #", "TYPE #", "SMEMBERS #s", "HGET #h f"];
            let writes = ["SET # 5", "MSET # 5 #2 5", "INCR #", "DEL #", "EXPIRE # 5000", "SADD #s m", "HSET #h f v"];
            commands.extend(reads.iter().chain(&writes).map(|command| command.replace('#', &key)));
        }
        for (command, reply) in commands.iter().zip(redis.pipeline(&commands).await) {
            assert!(reply.starts_with("-UNAVAILABLE "), "{command} at peer {peer}: {reply}");
        }
    }

    // None of the refused writes has applied.
    for peer in &mut peers.cluster.peers[3..] {
        peer.start().await;
    }
    peers.cluster.linked().await;
    let read = format!("MGET lock:{tag} limit:{tag} limit:{tag}2");
    assert_eq!(redis.call(&read).await, "[1 1 nil]");
    assert_replies(&mut redis, &[(&format!("EXISTS limit:{tag}s limit:{tag}h"), ":0"), (&format!("TTL limit:{tag}"), ":-1")]).await;
    peers.cluster.check_events();
}

#[tokio::test]
async fn commands_on_several_keys_of_one_hash_tag_are_atomic() {
    let (folder, base_port) = (Folder::new("resp-linearizable-up"), free_base_port(3));
    let (port, dir) = (base_port.to_string(), folder.path().join("data").display().to_string());
    let prefixes = ["--resp-linearizable", "unused:", "--resp-linearizable", ""];
    let arguments = [&["up", "--peers", "3", "--base-port", &port, "--dir", &dir][..], &prefixes].concat();
    let mut up = Process::start(folder.path(), "up", &Vec::from_iter(arguments.into_iter().map(String::from)));
    until("the cluster", async || {
        assert!(up.exit_status().is_none(), "{}", up.stderr());
        up.stdout().contains("The cluster is formed").then_some(())
    })
    .await;
    let addresses = Vec::from_iter((1..=3).map(|peer| format!("127.0.0.1:{}", base_port + 200 + peer)));

    let keys = "{t}a {t}b {t}c {t}d";
    let scripts =
        ["MSET {t}a @:% {t}b @:% {t}c @:% {t}d @:%", &format!("MGET {keys}"), &format!("DEL {keys}"), &format!("EXISTS {keys}")];
    for (number, replies) in race(&addresses, 12, "", &scripts, 25).await.into_iter().enumerate() {
        for reply in replies {
            let values: Vec<&str> = reply.trim_matches(['[', ']']).split(' ').collect();
            let is_whole = matches!(values[..], ["+OK" | ":0" | ":4"]) || values == [values[0]; 4];
            assert!(is_whole, "{}: {reply}", scripts[number % scripts.len()]);
        }
    }
    up.signal(Signal::TERM);
    up.wait().await;
}

#[tokio::test]
async fn writes_that_find_little_to_change_are_neither_refused_nor_seen_by_watch() {
    let cluster =
        Cluster::new("resp-linearizable-idle", 1).serving(&[Frontend::Resp]).flags(&["--resp-linearizable", ""]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let absent = String::from_iter((0..3_000).map(|number| format!(" {number:01000}")));
    assert_replies(&mut redis, &[("SADD s a b", ":2"), (&format!("SREM s a{absent}"), ":1"), ("SMEMBERS s", "[b]")]).await;

    assert_replies(&mut redis, &[("SET k v EX 900", "+OK"), ("PERSIST k", ":1"), ("WATCH k", "+OK"), ("PERSIST k", ":0")]).await;
    assert_replies(&mut redis, &[("MULTI", "+OK"), ("GET k", "+QUEUED"), ("EXEC", "[v]")]).await;
}
