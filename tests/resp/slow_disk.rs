//! A client that writes faster than the disk.

use crate::harness::{Cluster, Frontend, tools};
use crate::resp_client::Redis;

#[tokio::test]
async fn a_writer_is_slowed_down_and_not_refused() {
    if !tools::available("strace", &["true"]) {
        return;
    }

    // The WAL backlog of this peer is full at 16 MiB, which the client sends during one sync.
    let flags = ["--sync", "never", "--memory", "128MiB"];
    let mut cluster = Cluster::new("resp-slow-disk", 1).serving(&[Frontend::Resp]).flags(&flags);
    let strace = "strace -f --seccomp-bpf -o /dev/null -e trace=fdatasync --inject=fdatasync:delay_enter=400ms";
    cluster.peers[0].wrapper = strace.split(' ').map(String::from).collect();
    let cluster = cluster.form().await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let value = "x".repeat(512 << 10);
    for number in 0..120 {
        assert_eq!(redis.call_args(&["SET", &format!("k{number}"), &value]).await, "+OK");
    }
    cluster.check_events();
}
