//! Options, addresses and names.

use super::{cli, single_peer};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Cluster, Folder, Frontend, Peer, assert_contains, free_address, henge};
use std::fs;

#[tokio::test]
async fn config_check_agrees_with_serve() {
    let folder = Folder::new("deploy-check");
    for dir in ["volume/lost+found", "home/letters"] {
        fs::create_dir_all(folder.path().join(dir)).unwrap();
    }
    let listen = free_address();
    let cases = [
        ("new/nested", "seeds = ['localhost:1', '']", 0, ""),
        ("volume", "", 0, ""),
        ("home", "", 4, "letters"),
        ("henge.toml/below", "", 4, "is a file"),
        ("unused", "advertise = 'localhost'", 2, "the port is missing"),
        ("unused", "advertise = 'localhost:0'", 2, "--advertise"),
        ("unused", "join = ['localhost']", 2, "--join"),
        ("unused", "join = 'localhost:1'\nfound = true", 2, "set only one"),
        ("unused", "seeds = ['localhost']", 2, "--seeds"),
        ("unused", "http-allowed-hosts = ['http://proxy']", 2, "--http-allowed-hosts"),
        ("unused", "http = '127.0.0.1:1'\nclient-token = 'chosen-in-advance'", 2, "create an admin token at the native port"),
        ("unused", "resp = '127.0.0.1:1'\nrequire-token = true", 2, "create an admin token at the native port"),
        ("unused", "client-token = ''", 2, "invalid --client-token"),
        ("unused", "client-token = 'chosen-in-advance'\nclient-token-file = 'token'", 2, "only one of --client-token"),
        ("unused", "resp-w = 0", 2, "invalid quorum 0: expected one, quorum"),
        ("unused", "resp-allow = 'scripts'\nresp-no-scripts = true", 2, "contradicts"),
        ("unused", "resp-allow = 'flush,lua'", 2, "expected batch-multi, flush or scripts"),
        ("blank", "serial-evict = ''\nmaxmemory-policy = ''", 0, ""),
        ("unused", "serial-evict = ['0', 'cache:']", 2, "a database is a number from 0 to 15"),
        ("unused", "serial-evict = '0'", 2, "--serial-evict needs --resp-serial"),
        ("unused", "serial-evict = '0:c*'\nresp-serial = '127.0.0.1:1'", 2, "not a pattern"),
        ("unused", "maxmemory-policy = 'allkeys-lru'", 2, "--maxmemory-policy needs --serial-evict"),
        ("unused", "maxmemory-policy = 'noeviction'", 2, "expected volatile-lru or allkeys-lru"),
        ("unused", "log-filter = 'henge=loud'", 2, "--log-filter"),
        ("unused", &format!("name = '{}'", "n".repeat(65)), 2, "--name"),
        ("unused", r#"zone = "a\nb""#, 2, "--zone"),
        ("unused", &format!("http = '{listen}'"), 3, "shares its port"),
    ];
    for (dir, line, code, message) in cases {
        fs::write(folder.path().join("henge.toml"), format!("listen = '{listen}'\n{line}")).unwrap();
        for arguments in [&["config", "check"][..], &["serve", "--stop-at-eof", "--config"]] {
            assert!(!folder.path().join(dir).join("LOCK").exists());
            let output =
                run(command(PROGRAM).current_dir(folder.path()).env("HENGE_DIR", dir).args(arguments).arg("henge.toml")).await;
            assert_eq!(output.code, Some(code), "{arguments:?} {dir} {line}: {output:?}");
            assert_contains(&output.stderr, &[message]);
        }
    }
    assert!(!folder.path().join("unused").exists());
}

#[tokio::test]
async fn a_tilde_that_no_shell_has_expanded_is_refused() {
    let folder = Folder::new("deploy-tilde");
    fs::write(folder.path().join("henge.toml"), "dir = '~/data'").unwrap();
    for (variable, line, place) in [
        (None, "serve --stop-at-eof --config henge.toml", "henge.toml: dir:"),
        (None, "config check henge.toml", "henge.toml: dir:"),
        (Some("HENGE_DIR"), "serve --stop-at-eof", "environment"),
        (Some("HENGE_DEFAULT_DIR"), "config", "environment"),
        (Some("HENGE_TLS_CA"), "config", "environment"),
        (None, "serve --stop-at-eof --dir=~/data", "command line"),
        (None, "tls init --dir=~ada/tls peer", "command line"),
        (None, "gen --output=~/records", "command line"),
    ] {
        let mut henge = command(PROGRAM);
        henge.current_dir(folder.path()).envs(variable.map(|name| (name, "~/data"))).args(line.split(' '));
        let output = run(&mut henge).await;
        assert_eq!(output.code, Some(2), "{line}: {output:?}");
        assert_contains(&output.stderr, &[place, "begins with ~"]);
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn up_refuses_invalid_eviction_flags_before_it_starts_a_peer() {
    let folder = Folder::new("deploy-up-eviction");
    let cases = [
        ("--serial-evict=16", "a database is a number from 0 to 15"),
        ("--maxmemory-policy=allkeys-lru", "needs --serial-evict"),
        ("--maxmemory-policy=allkeys-lfu", "expected volatile-lru or allkeys-lru"),
    ];
    for (flag, message) in cases {
        let output = run(command(PROGRAM).current_dir(folder.path()).args(["up", flag])).await;
        assert_eq!(output.code, Some(2), "{flag}: {output:?}");
        assert_contains(&output.stderr, &[message]);
    }
    assert!(!folder.path().join("henge-data").exists());
}

#[tokio::test]
async fn config_shows_lists_and_the_variables_they_came_from() {
    let variables = [("HENGE_SEEDS", "a:1,b:2"), ("HENGE_LOG", "warn"), ("HENGE_LOG_FORMAT", "json")];
    let shown = run(command(PROGRAM).envs(variables).args(["config", "--json"])).await.stdout;
    let rows: Vec<serde_json::Value> = shown.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (variable, value) in variables {
        assert!(rows.iter().any(|row| row["from"] == variable && row["value"] == value), "{variable}: {shown}");
    }
}

#[tokio::test]
async fn secrets_in_variables_are_never_shown() {
    for variable in ["HENGE_S3_SECRET_KEY", "HENGE_CLIENT_TOKEN"] {
        for arguments in [["config", "--json"], ["serve", "--help"]] {
            let shown = run(command(PROGRAM).env(variable, "chosen-in-advance").args(arguments)).await.stdout;
            assert!(shown.contains(variable) && !shown.contains("chosen-in-advance"), "{shown}");
        }
    }
}

#[tokio::test]
async fn an_empty_variable_does_not_make_all_keys_a_cache() {
    for (value, is_set) in [("", false), ("cache:", true)] {
        let shown = run(command(PROGRAM).env("HENGE_EVICT", value).args(["config", "--json"])).await.stdout;
        assert_eq!(shown.contains(r#""from":"HENGE_EVICT""#), is_set, "{shown}");
    }
}

#[tokio::test]
async fn a_listen_name_is_advertised_unresolved() {
    let folder = Folder::new("deploy-listen");
    let peer = single_peer(&folder, |peer| peer.address = peer.address.replace("127.0.0.1", "localhost")).await;
    assert_eq!(peer.status().await.unwrap().member.address, peer.address);
}

#[tokio::test]
async fn peers_with_one_name_have_distinct_series() {
    let mut cluster = Cluster::new("deploy-names", 3);
    for peer in &mut cluster.peers {
        peer.dir.push("data");
    }
    cluster.peers[0].serve(&[Frontend::Http]);
    let mut cluster = cluster.form().await;

    let name = async |peer: &Peer| format!("data-{:.8}", peer.status().await.unwrap().member.member.to_string());
    let (up, down) = (name(&cluster.peers[1]).await, name(&cluster.peers[2]).await);
    cluster.peers[2].kill().await;
    cluster.linked().await;
    let metrics = cluster.peers[0].http().metrics().await;
    assert_contains(&metrics, &[&format!("henge_link_up{{member=\"{up}\"}} 1"), &format!("henge_link_up{{member=\"{down}\"}} 0")]);
    assert!(!metrics.contains("owner=\"data\"") && !metrics.contains("member=\"data\""), "{metrics}");
    assert_contains(&cli(&cluster.peers[0], &["status"]).await.stdout, &[&format!("{down} is down")]);
    assert_contains(&cli(&cluster.peers[0], &["status", "--json"]).await.stdout, &[r#""name":"data""#]);
}

#[tokio::test]
async fn form_recommends_seeds_after_all_peers_have_moved() {
    let mut cluster = Cluster::formed("deploy-moved", 2).await;
    for peer in &mut cluster.peers {
        peer.stop().await;
        peer.address = free_address();
    }
    cluster.start().await;
    let addresses = cluster.addresses().join(",");
    let formed = henge(&["form", &addresses]).await;
    assert_contains(&formed.stderr, &[&format!("--seeds {addresses}")]);
    assert!(!formed.stdout.contains("nothing to do"), "{formed:?}");
}

#[tokio::test]
async fn a_zone_that_is_changed_only_in_the_options_gets_a_warning() {
    const ADVICE: &str = "change them with `henge cluster set`";
    let mut cluster = Cluster::formed("deploy-zone", 1).await;
    cluster.restart_all().await;
    assert!(!cluster.peers[0].stderr().contains(ADVICE));

    cluster.peers[0].add_flags(&["--zone", "rack-2"]);
    cluster.restart_all().await;
    assert_contains(&cluster.peers[0].stderr(), &[ADVICE]);
}
