//! CLIENT INFO, whose fields client libraries look up by name.

use super::servers::Servers;
use crate::harness::Frontend;
use crate::resp_client::Redis;
use std::collections::BTreeSet;

/// The name of each field, and whether its value is a number.
async fn fields(client: &mut Redis) -> BTreeSet<(String, bool)> {
    let line = client.call("CLIENT INFO").await;
    let pairs = line.split_whitespace().map(|field| field.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_string(), value.parse::<i64>().is_ok())).collect()
}

#[tokio::test]
async fn it_has_every_field_of_redis() {
    let Some(mut servers) = Servers::start("client-info").await else { return };
    let expected = fields(&mut servers.redis).await;
    let found = fields(&mut servers.connect(Frontend::Serial).await).await;
    assert_eq!(expected.difference(&found).next(), None);
}
