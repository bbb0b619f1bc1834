//! Compatibility with release 0.4.0, at commit 04bad0d4.

pub(super) mod buckets;
pub(super) mod contents;
pub(super) mod databases;
mod files;
mod program;
mod types;

use crate::harness::Cluster;

#[tokio::test]
async fn a_program_written_against_the_release_compiles_and_runs() {
    let cluster = Cluster::formed("compat-0.4-program", 3).await;
    // Spawned, because users rely on the futures being `Send`.
    tokio::spawn(program::run(cluster.addresses())).await.unwrap();
    cluster.check_events();
}
