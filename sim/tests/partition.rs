//! A network partition between real peers. `cargo sim chaos` runs more variants.

use super::program;
use sim::chaos::cluster::{Cluster, ClusterConfig};
use sim::chaos::partition;
use sim::chaos::partition_plan::Cut;

#[tokio::test]
async fn a_network_partition_neither_loses_nor_resurrects_data() {
    let program = program();
    let report = partition::run(&program, Cut::Halves, 96).await.expect("the scenario completes");
    println!("{report}");
    assert!(report.failures.is_empty(), "{:#?}", report.failures);
}

#[tokio::test]
async fn the_harness_kills_restarts_pauses_and_cleans_up_peers() {
    let program = program();
    let mut cluster =
        Cluster::form(&program, ClusterConfig { peers: 3, partitions: 8, ..ClusterConfig::default() }).await.expect("a cluster");
    let generation = cluster.status(1).await.expect("the peer responds").member.generation;
    cluster.kill(1);
    assert!(cluster.status(1).await.is_none(), "a killed peer does not answer");
    cluster.start(&program, 1).await.expect("the peer restarts");
    assert!(cluster.status(1).await.expect("the peer responds").member.generation > generation, "the generation increases");
    cluster.wait_for_links().await.expect("the peers reconnect through their proxies");

    cluster.pause(2);
    assert!(cluster.status(2).await.is_none(), "a paused peer does not answer");
    cluster.resume(2);
    cluster.wait_for_links().await.expect("the resumed peer reconnects");
    assert_eq!(cluster.crashes(), Vec::<String>::new());
    cluster.kill(0);
    assert_eq!(cluster.crashes(), Vec::<String>::new(), "a deliberate kill is not reported as a crash");

    let (address, dir) = (cluster.client_address(2).to_string(), cluster.dir().to_path_buf());
    assert!(std::net::TcpStream::connect(&address).is_ok() && dir.exists());
    drop(cluster);
    assert!(std::net::TcpStream::connect(&address).is_err() && !dir.exists(), "nothing is left behind");
}
