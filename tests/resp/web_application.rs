//! The parts of a web application, on real libraries with their defaults, through a rolling restart.
//!
//! Each program has a client at every peer, and prints `round` whenever all of them have done their work correctly. It tolerates
//! only a lost connection, and exits or stops making rounds on anything else.

use crate::harness::{Cluster, Frontend, Process, tools, until};
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

async fn run_through_restarts(name: &str, interpreter: &str, script: &str) {
    let mut cluster = Cluster::new(name, 3).serving(&[Frontend::Resp]).flags(&["--resp-allow", "batch-multi,flush"]).form().await;
    let mut command = Command::new(interpreter);
    command.arg(format!("{ROOT}/tests/resp/{script}")).args(cluster.resp_addresses());
    let mut program = Process::spawn(&mut command, cluster.folder.path(), "program");

    complete_rounds(&mut program).await;
    for peer in 0..3 {
        assert!(cluster.peers[peer].stop().await.success());
        cluster.peers[peer].start().await;
        cluster.linked().await;
        complete_rounds(&mut program).await;
    }
}

async fn complete_rounds(program: &mut Process) {
    let before = program.stdout().lines().count();
    let output = until("three whole rounds", async || {
        assert!(program.exit_status().is_none(), "{}", program.stderr());
        Some(program.stdout()).filter(|output| output.matches('\n').count() > before + 3)
    })
    .await;

    // Only the first can have begun while a peer was down.
    let rounds = Vec::from_iter(output.lines().skip(before + 1).take(3));
    assert_eq!(rounds, ["round"; 3]);
}

#[tokio::test]
async fn django_on_database_1_and_apscheduler_work() {
    if tools::available("python3", &["-c", "import apscheduler, django, redis"]) {
        run_through_restarts("resp-web-python", "python3", "python_web.py").await;
    }
}

#[tokio::test]
async fn socket_io_and_a_rolling_rate_limiter_work() {
    if tools::available("node", &["-e", "require.resolve(process.argv[1])", &format!("{ROOT}/target/node/node_modules/socket.io")])
    {
        run_through_restarts("resp-web-node", "node", "node_web.mjs").await;
    }
}
