//! `henge watch`.

use super::{delete_unlogged, start};
use crate::harness::{Cluster, Process, assert_contains, henge, until};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;

/// For example `reset a=1 b=gone as_of`, with the keys in order.
fn summary(lines: &str) -> String {
    let word = |line: Value| match line["key"].as_str() {
        Some(key) => format!("{key}={}", line["value"]["text"].as_str().unwrap_or("gone")),
        None => line.as_object().unwrap().keys().next().unwrap().clone(),
    };
    let mut words = Vec::from_iter(lines.lines().map(|line| word(serde_json::from_str(line).unwrap())));
    words.chunk_by_mut(|one, other| one.contains('=') && other.contains('=')).for_each(<[String]>::sort);
    words.join(" ")
}

/// Runs `henge watch --once` with a state file, and returns the summary of its output, and its diagnostics.
async fn once(cluster: &Cluster, state: &str, flags: &[&str], code: i32) -> (String, String) {
    let state = cluster.folder.path().join(state).display().to_string();
    let output = henge(&[&["watch", "--once", "--state", &state, "--peer", &cluster.peers[0].address], flags].concat()).await;
    assert_eq!(output.code, Some(code), "{output:?}");
    (summary(&output.stdout), output.stderr)
}

#[tokio::test]
async fn the_state_file_advances_only_past_pages_that_were_handled() {
    let (mut cluster, db) = start("changes-state", 1).await;
    for key in ["a1", "a2", "b"] {
        db.put(key, "1").await.unwrap();
    }
    assert_eq!(once(&cluster, "state", &["a"], 0).await.0, "reset a1=1 a2=1 as_of");
    assert_eq!(once(&cluster, "state", &["a"], 0).await.0, "as_of");
    assert_eq!(once(&cluster, "of-key", &["--key", "a1"], 0).await.0, "reset a1=1 as_of");
    assert_eq!(once(&cluster, "from-now", &["a", "--from-now"], 0).await.0, "as_of");
    assert_eq!(once(&cluster, "state", &["a", "--exec", "false"], 0).await.0, "");

    db.delete("a1").await.unwrap();
    assert_eq!(once(&cluster, "from-now", &["a", "--from-now"], 0).await.0, "a1=gone as_of");
    let (handled, error) = once(&cluster, "state", &["a", "--exec", "cat; exit 9"], 4).await;
    assert!(handled.starts_with("a1=gone") && error.contains("exit status: 9"), "{handled}: {error}");
    // The saved cursor announces only the delete, and has an `as_of` from before this write.
    db.put("a3", "1").await.unwrap();
    assert_eq!(once(&cluster, "state", &["a", "--exec", "cat"], 0).await.0, "a1=gone a3=1 as_of");

    // Only the file knows of this expiry.
    db.put("a3", "brief").ttl(Duration::from_secs(1)).await.unwrap();
    until("the expiry", async || once(&cluster, "state", &["a"], 0).await.0.contains("a3=gone").then_some(())).await;

    // The consumer fails just as it is told to start again.
    db.put("a3", "2").await.unwrap();
    delete_unlogged(&mut cluster, "a2").await;
    assert_eq!(once(&cluster, "state", &["a", "--exec", "head -1; false"], 4).await.0, "reset");
    assert_eq!(once(&cluster, "state", &["a"], 0).await.0, "reset a3=2 as_of");
    assert_eq!(once(&cluster, "from-now", &["a", "--from-now", "--exec", "cat"], 0).await.0, "reset as_of");

    let (other, _) = start("changes-state-other", 1).await;
    let saved = std::fs::read_to_string(cluster.folder.path().join("state")).unwrap();
    for (contents, prefix, code, reason) in [
        (saved.clone(), "a", 4, "belongs to another cluster"),
        (saved.clone(), "b", 2, "belongs to the prefix \"a\""),
        (saved.replacen('\n', "\nAAAA", 1), "a", 6, "line 2 is damaged"),
        ("my notes\n".to_string(), "a", 2, "not a state file"),
    ] {
        let path = other.folder.path().join("given");
        std::fs::write(&path, &contents).unwrap();
        let (printed, error) = once(&other, "given", &[prefix], code).await;
        assert_contains(&error, &["given", reason]);
        assert_eq!((printed.as_str(), std::fs::read_to_string(&path).unwrap()), ("", contents));
    }
}

#[tokio::test]
async fn a_watch_outlasts_a_frozen_peer_a_killed_one_and_an_outage() {
    let (mut cluster, _) = start("changes-failover", 3).await;
    let arguments = ["watch", "--peer", &cluster.addresses().join(",")].map(String::from);
    let mut watch = Process::start(cluster.folder.path(), "watch", &arguments);
    until("the listing", async || watch.stdout().contains("as_of").then_some(())).await;

    // Requests take turns among the peers, so those for two changes meet all three.
    let http = cluster.peers[0].http();
    let follows = async |name: &str| {
        for key in [format!("{name}-1"), format!("{name}-2")] {
            until("a write", async || (http.put(&format!("/kv/{key}"), "1").await.status == 201).then_some(())).await;
            until(&key, async || watch.stdout().contains(&key).then_some(())).await;
        }
    };
    cluster.peers[2].signal(Signal::STOP);
    follows("frozen").await;
    cluster.peers[2].kill().await;
    follows("killed").await;

    cluster.peers[1].kill().await;
    until("a warning", async || watch.stderr().contains("retrying").then_some(())).await;
    cluster.peers[1].start().await;
    follows("restored").await;

    assert_eq!(watch.stdout().matches("reset").count(), 1);
    assert!(watch.exit_status().is_none(), "{}", watch.stderr());
}

#[tokio::test]
async fn a_partial_reset_names_the_partitions_of_the_keys_to_remove() {
    let (mut cluster, db) = start("changes-watch-partial", 1).await;
    for key in ["{a}1", "{a}2", "{b}1"] {
        db.put(key, "1").await.unwrap();
    }
    let state = cluster.folder.path().join("state").display().to_string();
    let address = cluster.peers[0].address.clone();
    let watch = async || henge(&["watch", "--once", "--partial-resets", "--state", &state, "--peer", &address]).await.stdout;
    let first: Value = serde_json::from_str(watch().await.lines().find(|line| line.contains("{a}1")).unwrap()).unwrap();

    delete_unlogged(&mut cluster, "{a}1").await;
    let lines = watch().await;
    assert_eq!(summary(&lines), "reset_partitions {a}2=1 as_of");
    assert!(lines.starts_with(&format!("{{\"reset_partitions\":[{}]}}", first["partition"])), "{lines}");
}

#[tokio::test]
async fn the_command_of_a_key_runs_once_for_each_change_and_never_for_an_empty_copy() {
    let (cluster, db) = start("changes-exec", 1).await;
    db.put("config", "0").await.unwrap();
    let flags = ["--key", "config", "--exec", r#"cat; echo '{"ran":true}'"#];
    let runs = async || once(&cluster, "state", &flags, 0).await.0.replace(" as_of", "");
    assert_eq!([runs().await, runs().await], ["reset config=0 ran", ""]);
    db.put("config", "1").await.unwrap();
    assert_eq!(runs().await, "config=1 ran");

    // Nothing shows when this one has started, so the key keeps changing until it is noticed.
    let arguments = [&["watch", "--peer", &cluster.peers[0].address][..], &flags].concat();
    let watch = Process::start(cluster.folder.path(), "watch", &Vec::from_iter(arguments.into_iter().map(String::from)));
    until("a run", async || {
        db.put("config", "2").await.unwrap();
        watch.stdout().contains("ran").then_some(())
    })
    .await;
    assert!(watch.stdout().starts_with(r#"{"key":"config""#), "{}", watch.stdout());
}

#[tokio::test]
async fn the_command_of_a_key_runs_when_its_first_value_expires() {
    let (cluster, db) = start("changes-exec-expiry", 1).await;
    db.put("lease", "0").ttl(std::time::Duration::from_secs(4)).await.unwrap();
    let arguments = ["watch", "--peer", &cluster.peers[0].address, "--key", "lease", "--exec", "cat"];
    let watch = Process::start(cluster.folder.path(), "watch", &arguments.map(String::from));
    until("a run", async || watch.stdout().contains("404").then_some(())).await;
    assert_eq!(watch.stdout().lines().count(), 1, "{}", watch.stdout());
}

#[tokio::test]
async fn no_watch_overtakes_the_command_of_one_that_was_stopped() {
    let (cluster, db) = start("changes-signals", 1).await;
    let path = |name: &str| cluster.folder.path().join(name).display().to_string();
    // It also ends if the test's folder does.
    let slow = format!("cat; while test -e {}; do sleep 0.02; done", path("busy"));
    let arguments = ["watch", "--key", "a", "--peer", &cluster.peers[0].address, "--state", &path("state"), "--exec", &slow];

    for (signal, value) in [(Signal::TERM, "first"), (Signal::KILL, "second")] {
        db.put("a", value).await.unwrap();
        std::fs::write(path("busy"), "").unwrap();
        let mut watch = Process::start(cluster.folder.path(), value, &arguments.map(String::from));
        until("the command", async || watch.stdout().contains(value).then_some(())).await;
        watch.signal(signal);
        assert_contains(&once(&cluster, "state", &["--key", "a"], 2).await.1, &["a command that one has started"]);

        if signal == Signal::TERM {
            assert!(watch.exit_status().is_none());
            std::fs::remove_file(path("busy")).unwrap();
            assert!(watch.wait().await.success());
            assert_eq!(once(&cluster, "state", &["--key", "a"], 0).await.0, "as_of");
        }
    }
    std::fs::remove_file(path("busy")).unwrap();
    let lock = std::fs::File::open(path("state")).unwrap();
    until("the command's end", async || lock.try_lock().ok()).await;
    drop(lock);

    // The page is repeated. What its command leaves running does not keep the lock.
    std::fs::write(path("busy"), "").unwrap();
    let with_server = format!("cat; ({slow}) >/dev/null 2>&1 &");
    assert!(once(&cluster, "state", &["--key", "a", "--exec", &with_server], 0).await.0.starts_with("a=second"));
    assert_eq!(once(&cluster, "state", &["--key", "a"], 0).await.0, "as_of");
    std::fs::remove_file(path("busy")).unwrap();
}
