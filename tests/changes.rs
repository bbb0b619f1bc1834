//! The change feed, through each of its frontends. The simulator covers what happens between the peers.

mod client;
mod example;
mod http;
mod listing;
mod watch;

use crate::harness::{Cluster, Frontend};
use henge::Db;

async fn start(name: &str, peers: usize) -> (Cluster, Db) {
    form(Cluster::new(name, peers)).await
}

async fn form(cluster: Cluster) -> (Cluster, Db) {
    let cluster = cluster.serving(&[Frontend::Http]).flags(&["--sync", "never"]).form_with(&["--partitions", "8"]).await;
    let db = cluster.client().await.into();
    (cluster, db)
}

/// Deletes a key in a way that no earlier cursor can follow: the only peer restarts first, and so has no change log.
async fn delete_unlogged(cluster: &mut Cluster, key: &str) {
    cluster.restart_all().await;
    Db::from(cluster.client().await).delete(key).await.unwrap();
}
