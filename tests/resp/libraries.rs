//! Applications on real libraries with their default settings. `.ci/install` installs the pinned versions.

use crate::harness::{Cluster, Frontend, process, tools};
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Runs a script in this folder with the URLs of three peers.
async fn run(name: &str, interpreter: &str, script: &str) {
    let cluster = Cluster::new(name, 3)
        .serving(&[Frontend::Resp])
        .flags(&["--resp-allow", "batch-multi,flush,scripts", "--sync", "never"])
        .form()
        .await;
    let addresses = cluster.resp_addresses();
    let arguments = [format!("{ROOT}/tests/resp/{script}")].into_iter().chain(addresses.iter().map(|it| format!("redis://{it}")));
    let output = process::run(Command::new(interpreter).args(arguments)).await;
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{output:?}");
    cluster.check_events();
}

#[tokio::test]
async fn django_and_redis_py_work() {
    if tools::available("python3", &["-c", "import django, redis"]) {
        run("resp-django", "python3", "python_app.py").await;
    }
}

#[tokio::test]
async fn node_redis_works() {
    if tools::available("node", &["-e", "require.resolve(process.argv[1])", &format!("{ROOT}/target/node/node_modules/redis")]) {
        run("resp-node", "node", "node_app.mjs").await;
    }
}

#[tokio::test]
async fn python_locks_and_rate_limiters_are_exact() {
    if tools::available("python3", &["-c", "import django_ratelimit, django_redis, limits"]) {
        run("resp-python-limits", "python3", "python_limits.py").await;
    }
}

#[tokio::test]
async fn node_locks_and_rate_limiters_are_exact() {
    if tools::available("node", &["-e", "require.resolve(process.argv[1])", &format!("{ROOT}/target/node/node_modules/redlock")]) {
        run("resp-node-limits", "node", "node_limits.mjs").await;
    }
}
