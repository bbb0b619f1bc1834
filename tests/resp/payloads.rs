//! The bytes that henge exchanges with a real Redis: the payloads of DUMP, and HyperLogLogs.

use super::last_reply;
use super::servers::Servers;
use crate::harness::Frontend;

/// Defines `copy FROM TO KEY`, which takes two ports. `redis-cli` ends a reply with a newline.
const COPY: &str = "copy() { at=$(redis-cli -p $1 PEXPIRETIME $3); \
    redis-cli -p $1 DUMP $3 | head -c -1 | redis-cli -e -p $2 -X data RESTORE $3 ${at/-1/0} data ABSTTL REPLACE; }";
const KEYS: &str = "$(redis KEYS '[a-z]*')";

fn port_of(servers: &Servers, frontend: Frontend) -> &str {
    servers.cluster.peers[0].address_of(frontend).rsplit(':').next().unwrap()
}

#[tokio::test]
async fn redis_migrates_its_keys_to_either_port_and_restores_their_dumps() {
    let Some(mut servers) = Servers::start("payloads-migrate").await else { return };
    servers.shell("redis <$F/commands.txt", 0).await;

    for frontend in [Frontend::Serial, Frontend::Resp] {
        let original = servers.probe_redis().await;
        if frontend == Frontend::Resp {
            // The probe has created it.
            servers.redis.call("DEL stream-empty").await;
        }

        let (henge, redis) = (port_of(&servers, frontend), servers.port);
        let times = "for key in $keys; do echo PEXPIREAT $key $(redis PEXPIRETIME $key); done | grep -v ' -1$' >times";
        let migrate = format!("redis -e MIGRATE 127.0.0.1 {henge} '' 0 60000 REPLACE KEYS $keys");

        // MIGRATE sends a TTL, which loses the time that the command takes.
        let exact = format!("redis-cli -p {henge} TTL session | grep -v -e -1; redis-cli -p {henge} <times");
        let back = format!("for key in $keys; do copy {henge} {redis} $key; done");
        servers
            .shell(&format!("{COPY}; keys={KEYS}; {times}; {migrate}; test $(redis EXISTS $keys) = 0; {exact}; {back}"), 0)
            .await;
        assert_eq!(servers.probe_redis().await, original, "{frontend:?}");

        servers.redis.call("DEL list list-long list-nodes stream stream-empty").await;
    }
}

#[tokio::test]
async fn a_collection_near_the_limit_of_the_sharded_port_is_restored_and_stored() {
    let Some(servers) = Servers::start("payloads-large").await else { return };
    let mut henge = servers.connect(Frontend::Resp).await;
    for part in 0..41 {
        let numbers = || 1_000 * part..1_000 * (part + 1);
        let scored = Vec::from_iter(numbers().map(|number| format!("1700000{number:06} m{number:07}"))).join(" ");
        let fields = Vec::from_iter(numbers().map(|number| format!("f{number:09} v{number:09}"))).join(" ");
        assert_eq!(henge.pipeline(&[format!("ZADD {{g}}z {scored}"), format!("HSET h {fields}")]).await, [":1000"; 2]);
    }

    let port = port_of(&servers, Frontend::Resp);
    servers.shell(&format!("{COPY}; copy {port} {port} {{g}}z; copy {port} {port} h"), 0).await;
    for command in ["HLEN h", "ZCARD {g}z", "ZUNIONSTORE {g}d 1 {g}z", "ZRANGESTORE {g}d {g}z 0 -1"] {
        assert_eq!(henge.call(command).await, ":41000", "{command}");
    }
}

#[tokio::test]
async fn either_server_continues_the_hyperloglog_of_the_other() {
    let Some(mut servers) = Servers::start("payloads-hyperloglog").await else { return };
    for frontend in [Frontend::Resp, Frontend::Serial] {
        let mut henge = servers.connect(frontend).await;
        let ports = [servers.port.to_string(), port_of(&servers, frontend).to_string()];
        servers.redis.call("FLUSHALL").await;

        // The encoding changes from sparse to dense on the way.
        let mut added = 0;
        for (round, count) in [1, 10, 300, 700, 2_000, 30_000].into_iter().enumerate() {
            let elements = Vec::from_iter((added..added + count).map(|number| number.to_string())).join(" ");
            let add = format!("PFADD own {elements}; PFADD shared {elements}; PFCOUNT own own");
            assert_eq!(last_reply(&mut henge, &add).await, last_reply(&mut servers.redis, &add).await, "{added}");
            added += count;

            let [from, to] = [&ports[round % 2], &ports[1 - round % 2]];
            let compare = format!("cmp <(redis-cli -p {from} GET own) <(redis-cli -p {to} GET own)");
            servers.shell(&format!("{COPY}; {compare}; copy {from} {to} shared"), 0).await;
        }
        assert_eq!(henge.call("PFCOUNT shared").await, servers.redis.call("PFCOUNT own").await);
    }
}
