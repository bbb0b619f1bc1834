//! The files in docs/deploy, as far as they can be tested without systemd or a container engine.

use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Folder, assert_contains, pytest, tools};
use std::path::Path;

const UNIT: &str = include_str!("../../docs/deploy/henge.service");
pub const CONTAINERFILE: &str = include_str!("../../docs/deploy/Containerfile");

fn setting<'a>(file: &'a str, prefix: &str) -> Option<&'a str> {
    file.lines().find_map(|line| line.strip_prefix(prefix))
}

#[tokio::test]
async fn the_unit_names_peers_by_host_and_does_not_retry_a_bad_configuration() {
    let folder = Folder::new("deploy-unit");
    let start = async |extra: &str| {
        std::fs::write(folder.path().join("henge.toml"), format!("dir = 'henge'\nlisten = '127.0.0.1:0'\n{extra}")).unwrap();
        let variables = setting(UNIT, "Environment=").unwrap().replace("%H", "host-1");
        let line = setting(UNIT, "ExecStart=/usr/local/bin/henge ").unwrap().replace("/etc/henge/", "");
        run(command("env")
            .current_dir(folder.path())
            .args(variables.split(' '))
            .arg(PROGRAM)
            .args(line.split(' '))
            .arg("--stop-at-eof"))
        .await
    };
    assert_contains(&start("").await.stderr, &[r#""name":"host-1""#]);
    assert_contains(&start("name = 'chosen'\nlog = 'text'").await.stderr, &[" name=chosen "]);
    let code = start("unknown = 1").await.code.unwrap().to_string();
    assert!(setting(UNIT, "RestartPreventExitStatus=").unwrap().split(' ').any(|prevented| prevented == code));
    assert_eq!(setting(UNIT, "ExecStartPre="), None, "systemd retries its failures whatever the exit code");
}

#[tokio::test]
async fn the_container_names_peers_by_host_and_its_user_owns_the_secret() {
    let folder = Folder::new("deploy-container");
    let entrypoint: Vec<String> = serde_json::from_str(setting(CONTAINERFILE, "ENTRYPOINT ").unwrap()).unwrap();
    let path = format!("{}:{}", Path::new(PROGRAM).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let serve = ["serve", "--dir", "data", "--listen", "127.0.0.1:0", "--stop-at-eof"];
    let output = run(command(&entrypoint[0]).current_dir(folder.path()).env("PATH", path).args(&entrypoint[1..]).args(serve)).await;
    assert_contains(&output.stderr, &[&format!("name={:.64} ", run(command("uname").arg("-n")).await.stdout.trim())]);
    let uid = setting(CONTAINERFILE, "USER ").unwrap();
    assert_contains(CONTAINERFILE, &[&format!("--secret henge,uid={uid},"), &format!("install -D -o {uid} ")]);
}

#[tokio::test]
async fn the_settings_of_the_image_compose_and_kubernetes_run_as_plain_processes() {
    run_in_namespaces("deploy-containers", "not test_runbooks").await;
}

#[tokio::test]
async fn the_commands_of_the_operating_pages_print_the_documented_output() {
    if ["prometheus", "promtool"].iter().all(|program| tools::available(program, &["--version"])) {
        run_in_namespaces("deploy-runbooks", "test_runbooks").await;
    }
}

/// Runs some of the pytest tests in `containers/`. All their addresses, mounts and processes stay within new namespaces.
async fn run_in_namespaces(name: &str, selection: &str) {
    let namespaces = [&pytest::NAMESPACES[..], &["--map-root-user"]].concat();
    let network = ["sh", "-ec", "ip link add type bridge; ip link add type veth"];
    if !tools::available("unshare", &[&namespaces[..], &network].concat())
        || !tools::available("python3", &["-c", "import pytest, yaml"])
        || !["aws", "curl", "hostname", "redis-cli", "strace"].iter().all(|program| tools::available(program, &["--version"]))
        || !tools::available("openssl", &["version"])
        || !tools::available("haproxy", &["-v"])
    {
        return;
    }

    let path = format!("{}:{}", Path::new(PROGRAM).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut python = pytest::isolated_python(&namespaces);
    python.env("PATH", path);
    pytest::run(name, python, &["tests/deployment/containers", "-k", selection]).await;
}
