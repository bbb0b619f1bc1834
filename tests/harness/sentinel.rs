//! Applications that use the Sentinel modes of real Redis libraries, and the failures that they must survive.
//!
//! Each application increments a counter of its own in a loop. It prints `at PEER` after each round, and `error TEXT` or
//! `skipped` for a failed command or a reply that is not the next number.

use super::{Peer, Process, tools, until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

struct Application {
    name: &'static str,
    process: Process,
    /// The length of the output that has been checked.
    checked: usize,
}

impl Application {
    /// Waits until `peer` serves the application, and returns the problems since the previous call.
    async fn arrives_at(&mut self, peer: &Peer) -> Vec<String> {
        let arrival = format!("at {}\n", peer.name);
        let output = until(&format!("{} at {}", self.name, peer.name), async || {
            assert!(self.process.exit_status().is_none(), "{} exited: {}", self.name, self.process.stderr());
            let output = self.process.stdout().split_off(self.checked);

            // The first such round may have begun at the previous peer.
            output.ends_with(&arrival.repeat(2)).then_some(output)
        })
        .await;

        self.checked += output.len();
        output.lines().filter(|line| !line.starts_with("at ")).map(String::from).collect()
    }
}

/// One application for each library and mode. They try the peers in order.
pub struct Applications(Vec<Application>);

impl Applications {
    /// `settings` has the master's `name`, and may have a `token` and a `ca` file. `None` if a library is missing.
    pub async fn start(folder: &Path, peers: &[&Peer], mut settings: Value) -> Option<Applications> {
        let ioredis = format!("{ROOT}/target/node/node_modules/ioredis");
        if !tools::available("python3", &["-c", "import redis"])
            || !tools::available("node", &["-e", "require.resolve(process.argv[1])", &ioredis])
        {
            return None;
        }

        settings["ports"] = peers.iter().map(|peer| peer.resp().rsplit_once(':').unwrap().1.parse::<u16>().unwrap()).collect();
        let mut applications = Vec::new();
        for (name, interpreter, script, options) in [
            ("redis-py", "python3", "python_sentinel.py", json!({})),
            ("redis-py-resp2", "python3", "python_sentinel.py", json!({"protocol": 2})),
            ("ioredis", "node", "node_sentinel.mjs", json!({})),
            ("ioredis-subscribed", "node", "node_sentinel.mjs", json!({"protocol": 2, "failoverDetector": true})),
        ] {
            let arguments = [format!("{ROOT}/tests/resp/{script}"), name.to_string(), settings.to_string(), options.to_string()];
            let process = Process::spawn(Command::new(interpreter).args(arguments), folder, name);
            applications.push(Application { name, process, checked: 0 });
        }
        Some(Applications(applications))
    }

    /// Waits until `peer` serves all applications. Returns their problems since the previous call, each after its application.
    pub async fn arrive_at(&mut self, peer: &Peer) -> Vec<String> {
        let mut problems = Vec::new();
        for application in &mut self.0 {
            let lines = application.arrives_at(peer).await;
            problems.extend(lines.iter().map(|line| format!("{}: {line}", application.name)));
        }
        problems
    }

    /// Stops the peer that serves the applications, and checks that they go on at `next`, with every increment applied once.
    pub async fn survive_stop(&mut self, current: &mut Peer, next: &Peer) {
        assert!(current.stop().await.success());
        assert_only_a_lost_connection(&self.arrive_at(next).await);
    }

    /// The same with SIGKILL, after which a library may repeat an increment whose reply was lost.
    pub async fn survive_kill(&mut self, current: &mut Peer, next: &Peer) {
        current.kill().await;

        let mut problems = self.arrive_at(next).await;
        problems.retain(|problem| !problem.ends_with(": skipped"));
        assert_only_a_lost_connection(&problems);
    }
}

/// redis-py fails the command that it was sending as the connection closed.
#[track_caller]
fn assert_only_a_lost_connection(problems: &[String]) {
    let is_expected = |problem: &String| problem.starts_with("redis-py") && problem.contains(": error ConnectionError");
    assert!(problems.iter().all(is_expected), "{problems:#?}");
}
