//! Data that only an upgraded cluster may hold.

use crate::harness::s3::{Request, S3, pattern};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, henge};
use crate::resp_client::Redis;

const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>9</Days></Expiration></Rule>\
                     </LifecycleConfiguration>";
const POLICY: &str =
    r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::named/a"}}"#;

#[tokio::test]
async fn a_restore_rejects_what_an_older_peer_would_misread_and_adds_it_after_the_upgrade() {
    let frontends = [Frontend::S3, Frontend::Resp];
    let source = Cluster::new("s3-upgrade-source", 1).serving(&frontends).form().await;
    let s3 = S3::clients(&source).await.remove(0);
    let large = pattern(3 << 20, 1);
    for request in [
        Request::new("PUT /plain"),
        Request::new("PUT /plain/untagged").body(&large[..]),
        Request::new("PUT /plain/large").header("x-amz-tagging", "state=draft").body(&large[..]),
        Request::new("PUT /plain/small").header("x-amz-tagging", "state=draft"),
        Request::new("PUT /ruled"),
        Request::new("PUT /ruled?lifecycle=").body(RULES),
        Request::new("PUT /named"),
        Request::new("PUT /named?lifecycle=").body(RULES),
        Request::new("PUT /named?policy=").body(POLICY),
    ] {
        s3.send(request).ok();
    }
    let commands = ["ZADD scores 1 a", "EXPIRE scores 9999", "HSET hash a 1E-0", "SELECT 1", "SET other 1"];
    Redis::connect(source.peers[0].resp()).await.pipeline(&commands.map(String::from)).await;

    let file = source.folder.path().join("backup").display().to_string();
    assert_eq!(henge(&["backup", &file, "--peer", &source.peers[0].address]).await.code, Some(0));

    let target = Cluster::new("s3-upgrade-target", 1).serving(&frontends).form_at_protocol_1().await;
    let peer = &target.peers[0].address;
    let mut outsider = Peer::new(target.folder.path(), "outsider");
    outsider.start().await;
    let first = henge(&["restore", &file, "--peer", &format!("{},{peer}", outsider.address)]).await;
    assert_eq!(first.code, Some(4), "{first:?}");
    assert_contains(&first.stdout, &["3 created", "6 rejected"]);
    assert_contains(&first.stderr, &["sorted sets", "object tags", "lifecycle rules", "databases", "henge cluster upgrade"]);
    assert_contains(&first.stderr, &["single objects need a cluster of protocol 8"]);

    let s3 = S3::clients(&target).await.remove(0);
    let put_policy = Request::new("PUT /plain?policy=").body(POLICY.replace("named", "plain"));
    assert_eq!(s3.send(put_policy.clone()).outcome(), "501 NotImplemented");

    let export = format!("{file}.jsonl");
    for (prefix, feature) in [("scores", "sorted sets"), (".buckets/ruled", "lifecycle rules")] {
        henge(&["export", "--prefix", prefix, "-o", &export, "--peer", &source.peers[0].address]).await;
        assert_contains(&henge(&["load", &export, "--peer", peer]).await.stderr, &[feature, "1 line not loaded"]);
    }

    std::fs::write(&export, r#"{"key":"visits","db":1,"counter":2}"#).unwrap();
    assert_contains(&henge(&["load", &export, "--peer", peer]).await.stderr, &["databases other than 0", "repeat this command"]);

    assert_eq!(henge(&["cluster", "upgrade", "--yes", "--peer", peer]).await.code, Some(0));
    assert_contains(&henge(&["restore", &file, "--peer", peer]).await.stdout, &["6 created", "3 already matching"]);

    s3.send(put_policy).ok();
    assert_eq!(s3.call("GET /plain/large?tagging=").fields("Value"), ["draft"]);
    assert!(s3.call("GET /plain/large").body == large);
}
