//! The range of counters over RESP.

use super::assert_replies;
use crate::harness::{Cluster, Frontend, connect, until};
use crate::resp_client::Redis;
use henge::message::{Quorum, Update};

#[tokio::test]
async fn a_counter_out_of_range_can_be_brought_back() {
    let mut cluster = Cluster::new("resp-range", 2).serving(&[Frontend::Resp]).form().await;
    // Each peer accepts an increment while the other is down. Only their sum is out of range.
    cluster.peers[1].stop().await;
    for (index, amount) in [(0, i64::MAX), (1, 2)] {
        let client = connect(&cluster.addresses()[index..=index]).await;
        client.update(Update { w: Quorum::Exactly(1), ..Update::increment("n".into(), "", amount) }).await.expect("written");
        if index == 0 {
            cluster.peers[0].stop().await;
        }
        cluster.peers[1 - index].start().await;
    }
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    until("the merged counter", async || (redis.call("GET n").await == "9223372036854775809").then_some(())).await;
    let refused = ("INCR n", "-ERR increment or decrement would overflow");
    assert_replies(&mut redis, &[refused, ("DECR n", "9223372036854775808"), ("DECR n", ":9223372036854775807"), refused]).await;
    cluster.check_events();
}
