//! Applications that use the Sentinel modes of real Redis libraries, and the failures that they must survive.
//!
//! Each application increments a counter of its own in a loop. It prints `at PEER` after each round, and `error TEXT` or
//! `skipped` for a failed command or a reply that is not the next number.

use super::{Frontend, Peer, Process, tools, until};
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
    /// Waits for the end of the round that is under way.
    async fn finishes_round(&self) {
        let before = self.process.stdout().len();
        until(&format!("a round of {}", self.name), async || (self.process.stdout().len() > before).then_some(())).await;
    }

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

/// The running applications, one for each library and mode. They try the peers in order.
pub struct Applications(Vec<Application>);

/// An application's name, interpreter, script and options.
type Program = (&'static str, &'static str, &'static str, Value);

impl Applications {
    /// `settings` has the master's `name`, and may have a `token` and a `ca` file. `None` if a library is missing.
    pub async fn start(folder: &Path, peers: &[&Peer], settings: Value) -> Option<Applications> {
        Applications::start_at(Frontend::Resp, folder, peers, settings)
    }

    /// Like `start`, at either Redis port.
    pub fn start_at(port: Frontend, folder: &Path, peers: &[&Peer], settings: Value) -> Option<Applications> {
        if !tools::available("python3", &["-c", "import redis"])
            || !has_node_package("ioredis")
            || !tools::available("ruby", &["-e", "require 'redis'"])
            || !tools::available("php", &["-r", "require 'Predis/Autoloader.php';"])
        {
            return None;
        }

        let mut programs = vec![
            ("redis-py", "python3", "python_sentinel.py", json!({})),
            ("redis-py-resp2", "python3", "python_sentinel.py", json!({"protocol": 2})),
            ("ioredis", "node", "node_sentinel.mjs", json!({})),
            ("ioredis-subscribed", "node", "node_sentinel.mjs", json!({"protocol": 2, "failoverDetector": true})),
            ("redis-rb", "ruby", "ruby_sentinel.rb", json!({})),
        ];

        // Predis 1 sends no password to a sentinel.
        if settings.get("token").is_none() {
            programs.push(("predis", "php", "php_sentinel.php", json!({})));
        }
        Some(Applications::spawn(port, folder, peers, settings, programs))
    }

    /// Only node-redis, which keeps no list of its own: it goes on with the sentinels that its first peer reports.
    pub fn start_node_redis(folder: &Path, peers: &[&Peer]) -> Option<Applications> {
        let programs = vec![("node-redis", "node", "node_redis_sentinel.mjs", json!({}))];
        has_node_package("redis").then(|| Applications::spawn(Frontend::Resp, folder, peers, json!({"name": "mymaster"}), programs))
    }

    fn spawn(port: Frontend, folder: &Path, peers: &[&Peer], mut settings: Value, programs: Vec<Program>) -> Applications {
        settings["ports"] =
            peers.iter().map(|peer| peer.address_of(port).rsplit_once(':').unwrap().1.parse::<u16>().unwrap()).collect();
        let mut applications = Vec::new();
        for (name, interpreter, script, options) in programs {
            let arguments = [format!("{ROOT}/tests/resp/{script}"), name.to_string(), settings.to_string(), options.to_string()];
            let process = Process::spawn(Command::new(interpreter).args(arguments), folder, name);
            applications.push(Application { name, process, checked: 0 });
        }
        Applications(applications)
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

    /// Kills the peer that serves the applications, and checks that they go on at `next`. A library may repeat an increment whose
    /// reply was lost.
    pub async fn survive_kill(&mut self, current: &mut Peer, next: &Peer) {
        // Predis tries each sentinel once in a request. One that began before `next` was started has already passed over it.
        for application in &self.0 {
            application.finishes_round().await;
        }
        current.kill().await;

        let mut problems = self.arrive_at(next).await;
        problems.retain(|problem| !problem.ends_with(": skipped"));
        assert_only_a_lost_connection(&problems);
    }
}

fn has_node_package(name: &str) -> bool {
    tools::available("node", &["-e", "require.resolve(process.argv[1])", &format!("{ROOT}/target/node/node_modules/{name}")])
}

/// redis-py fails the command that it was sending as the connection closed.
#[track_caller]
fn assert_only_a_lost_connection(problems: &[String]) {
    let is_expected = |problem: &String| problem.starts_with("redis-py") && problem.contains(": error ConnectionError");
    assert!(problems.iter().all(is_expected), "{problems:#?}");
}
