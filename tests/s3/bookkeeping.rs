//! What the other frontends can do to the keys of buckets, uploads and objects.

use super::contents;
use super::frontends::{BACKUP, run};
use super::space::wait_for_usage;
use crate::harness::s3::{Request, S3, completion, pattern, send};
use crate::harness::{Cluster, Frontend, assert_contains, henge, process, tools};
use crate::resp_client::Redis;
use std::process::Command;

const PUBLIC: &str = r#"{"is_public":true}"#;

const CLEAR_DJANGO_CACHE: &str = "
import sys
from django.conf import settings
from django.core.cache import cache

settings.configure(CACHES={'default': {'BACKEND': 'django.core.cache.backends.redis.RedisCache', 'LOCATION': sys.argv[1]}})
cache.set('kept/page', 1)
cache.clear()
assert cache.get('kept/page') is None
";

/// One peer with all frontends, and the bucket of [`contents`].
struct Setup {
    cluster: Cluster,
    s3: S3,
    redis: Redis,
    resp_address: String,
}

async fn setup(name: &str) -> Setup {
    let flags = ["--resp-allow", "batch-multi,flush,scripts", "--object-lease", "3s"];
    let cluster = Cluster::new(name, 1).serving(&[Frontend::S3, Frontend::Http, Frontend::Resp]).flags(&flags).form().await;
    let resp_address = cluster.peers[0].resp().to_string();

    let s3 = S3::clients(&cluster).await.remove(0);
    contents::write(&s3);
    Setup { cluster, s3, redis: Redis::connect(&resp_address).await, resp_address }
}

/// The lines of `henge scan`, which skips no bucket.
async fn all_keys(cluster: &Cluster) -> String {
    let output = henge(&["--peer", &cluster.peers[0].address, "scan"]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

#[tokio::test]
async fn redis_lists_the_keys_of_a_bucket_only_for_a_pattern_inside_it() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-listings").await;
    s3.begin_upload("/kept/upload", &[]);
    assert_eq!(redis.call("RANDOMKEY").await, redis.call("GET missing").await);
    assert_eq!(redis.call("SET keptsake/a v").await, "+OK");

    for command in ["KEYS *", "KEYS k*", "KEYS kept*", "KEYS */*", "SCAN 0 COUNT 1000", "RANDOMKEY"] {
        let reply = redis.call(command).await;
        assert!(reply.contains("keptsake/a") && reply.matches('/').count() == 1, "{command}: {reply}");
    }
    assert_eq!(redis.call("DBSIZE").await, ":1");
    assert_contains(&redis.call("KEYS kept/*").await, &["kept/chunked", "kept/empty", "kept/inline", "kept/parts"]);
    assert_contains(&redis.call("KEYS .buckets/*").await, &[".buckets/kept"]);
    assert_contains(&redis.call("SCAN 0 MATCH .uploads/*").await, &[".uploads/kept/upload"]);

    // This token may not read the key of the bucket.
    let token_file = cluster.folder.path().join("token").display().to_string();
    run(&cluster, &["token", "create", "k", "--rights", "read", "--prefix", "k", "-o", &token_file]).await;
    let outside = redis.call("KEYS k*").await;
    assert_eq!(redis.call_args(&["AUTH", std::fs::read_to_string(&token_file).unwrap().trim()]).await, "+OK");
    assert_eq!(redis.call("KEYS k*").await, outside);
}

#[tokio::test]
async fn clearing_the_cache_of_django_keeps_the_buckets() {
    if !tools::available("python3", &["-c", "import django, redis"]) {
        return;
    }
    let setup = setup("s3-django").await;

    let url = format!("redis://{}", setup.resp_address);
    let output = process::run(Command::new("python3").args(["-c", CLEAR_DJANGO_CACHE, &url])).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    contents::assert(&setup.s3);
}

#[tokio::test]
async fn flushdb_deletes_exactly_the_keys_outside_buckets() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-flushdb").await;
    s3.call("PUT /many").ok();
    let upload = s3.begin_upload("/many/upload", &[]);
    let part = s3.upload_part(&upload, 1, b"data");
    redis.pipeline(&Vec::from_iter((0..1_100).map(|number| format!("SET many/{number} v")))).await;
    let spared = all_keys(&cluster).await;

    let others = ["a", "many", "many.b/a", "many0", "man/a", "views/a", ".buckets/No", ".uploads/a", ".uploads/gone/a"];
    for commands in [&["FLUSHDB"][..], &["MULTI", "FLUSHDB ASYNC", "EXEC"]] {
        assert_eq!(redis.pipeline(&others.map(|key| format!("SET {key} v"))).await, others.map(|_| "+OK"));
        for command in commands {
            redis.call(command).await;
        }
        assert_eq!(all_keys(&cluster).await, spared);
    }

    s3.send(completion(&upload, &[part])).ok();
    assert_eq!(s3.call("GET /many/upload").text(), "data");
}

#[tokio::test]
async fn flushdb_spares_objects_that_are_restored_before_their_bucket() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-flush-restore").await;
    assert_eq!(redis.call("FLUSHALL").await, "+OK");

    run(&cluster, &["restore", BACKUP, "--prefix", "kept/"]).await;
    assert_eq!(redis.call("DEL .buckets/kept").await, ":1");
    assert_eq!(redis.call("FLUSHDB").await, "+OK");
    run(&cluster, &["restore", BACKUP, "--prefix", ".buckets/"]).await;
    contents::assert(&s3);
}

#[tokio::test]
async fn flushall_deletes_buckets_and_frees_their_uploads() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-flushall").await;
    let upload = s3.begin_upload("/kept/upload", &[]);
    let part = s3.upload_part(&upload, 1, &pattern(1 << 20, 0));
    wait_for_usage(&cluster, [5, 1]).await;

    s3.call("HEAD /kept").ok();
    assert_eq!(redis.call("FLUSHALL").await, "+OK");
    assert_eq!(s3.call("PUT /kept/late").outcome(), "404 NoSuchBucket");
    assert_eq!(all_keys(&cluster).await, "");
    wait_for_usage(&cluster, [0, 0]).await;

    s3.call("PUT /kept").ok();
    assert_eq!(s3.send(completion(&upload, &[part])).outcome(), "404 NoSuchUpload");
}

#[tokio::test]
async fn no_frontend_lets_a_token_change_a_bucket_without_rights_in_it() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-dot-token").await;
    let peer = &cluster.peers[0];
    let upload = s3.begin_upload("/kept/upload", &[]);
    let upload_key = format!(".uploads/kept/upload\0{}", upload.split_once('=').unwrap().1);

    let [token_file, backup, export] =
        ["token", "backup", "export.jsonl"].map(|name| cluster.folder.path().join(name).display().to_string());
    run(&cluster, &["token", "create", "dot", "--rights", "write", "--prefix", ".", "-o", &token_file]).await;
    run(&cluster, &["backup", &backup, "--prefix", ".buckets/"]).await;
    std::fs::write(&export, serde_json::json!({ "key": ".buckets/kept", "text": PUBLIC }).to_string()).unwrap();
    let token = std::fs::read_to_string(&token_file).unwrap();

    assert_eq!(redis.call_args(&["AUTH", token.trim()]).await, "+OK");
    assert_eq!(redis.call_args(&["SET", ".{.buckets/kept}", PUBLIC]).await, "+OK");
    for command in [
        &["SET", ".buckets/kept", PUBLIC][..],
        &["MSET", ".a", "1", ".buckets/new", PUBLIC],
        &["RENAME", ".{.buckets/kept}", ".buckets/kept"],
        &["EXPIRE", ".buckets/kept", "0"],
        &["DEL", &upload_key],
        &["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", ".buckets/kept", PUBLIC],
        &["FLUSHDB"],
    ] {
        assert_contains(&redis.call_args(command).await, &["NOPERM"]);
    }
    assert_contains(
        &redis.pipeline(&["MULTI", "DEL .buckets/kept", "EXEC"].map(String::from)).await.concat(),
        &["NOPERM", "EXECABORT"],
    );

    let put = Request::new("PUT /kv/.buckets/kept").header("authorization", format!("Bearer {}", token.trim())).body(PUBLIC);
    assert_eq!(peer.http().send(put).await.status, 403);

    for command in [&["put", ".buckets/kept", PUBLIC][..], &["restore", &backup], &["load", &export]] {
        let output = henge(&[&["--peer", &peer.address, "--token-file", &token_file], command].concat()).await;
        assert_contains(&output.stderr, &["also needs write rights on \"kept/\""]);
    }

    assert_eq!(send(&s3.address, Request::new("GET /kept/inline")).outcome(), "403 AccessDenied");
    assert_eq!(s3.call("GET /kept?uploads=").fields("Key"), ["upload"]);
    contents::assert(&s3);
}

#[tokio::test]
async fn a_new_bucket_takes_the_keys_of_another_application_only_on_request() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-name-in-use").await;
    assert_eq!(redis.call("SET users/1 secret").await, "+OK");

    let refused = s3.call("PUT /users");
    assert_eq!(refused.outcome(), "409 BucketNotEmpty");
    assert_contains(&refused.fields("Message")[0], &["users/1", "henge put .buckets/users"]);
    assert_eq!(s3.call("GET /users/1").outcome(), "404 NoSuchBucket");
    assert_eq!(s3.call("PUT /kept").outcome(), "409 BucketAlreadyOwnedByYou");
    s3.call("PUT /user").ok();

    run(&cluster, &["put", ".buckets/users", "{}"]).await;
    assert_eq!(s3.call("GET /users/1").text(), "secret");
}

#[tokio::test]
async fn a_foreign_value_affects_only_its_bucket_and_loses_no_object() {
    let Setup { cluster, s3, mut redis, .. } = setup("s3-foreign-bucket").await;
    for command in ["SET .buckets/text \"secret\"", "SADD .buckets/set a", "INCR .buckets/counter", "HSET .buckets/hash cors 1"] {
        assert!(!redis.call(command).await.starts_with('-'), "{command}");
    }
    contents::assert(&s3);

    let refused = send(&s3.address, Request::new("GET /text/a"));
    assert_eq!(refused.outcome(), "400 InvalidRequest");
    assert!(!refused.fields("Message")[0].contains("secret"), "{refused:?}");

    redis.pipeline(&["SET text/a data", "FLUSHDB"].map(String::from)).await;
    run(&cluster, &["put", ".buckets/text", "{}"]).await;
    assert_eq!(s3.call("GET /text/a").text(), "data");

    // The bucket is still in the cache.
    assert_eq!(redis.call("DEL text/a .buckets/text").await, ":2");
    s3.call("PUT /text").ok();

    assert_eq!(redis.call("MSET .uploads/kept/a 1 .uploads/kept/b 1").await, "+OK");
    s3.begin_upload("/kept/a", &[]);
    let page = s3.call("GET /kept?uploads=&max-uploads=1");
    assert_eq!([page.fields("Key"), page.fields("IsTruncated")], [["a"], ["false"]]);
}
