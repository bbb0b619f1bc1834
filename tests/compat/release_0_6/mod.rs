//! Compatibility with release 0.6.0, at commit 42ca130c.

mod buckets;
mod contents;
mod files;
mod program;
mod serial;
mod types;

use crate::harness::Cluster;

#[tokio::test]
async fn a_program_written_against_the_release_compiles_and_runs() {
    let cluster = Cluster::formed("compat-0.6-program", 1).await;
    // Spawned, because users rely on the futures being `Send`.
    tokio::spawn(program::run(cluster.addresses().remove(0))).await.unwrap();
}
