//! The systemd unit and the Containerfile, as far as they can be tested without systemd or a container engine.

use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Folder, assert_contains};
use std::path::Path;

const UNIT: &str = include_str!("../../docs/deploy/henge.service");
const CONTAINERFILE: &str = include_str!("../../docs/deploy/Containerfile");

fn setting<'a>(file: &'a str, prefix: &str) -> Option<&'a str> {
    file.lines().find_map(|line| line.strip_prefix(prefix))
}

#[tokio::test]
async fn the_unit_names_peers_by_host_and_does_not_retry_a_bad_configuration() {
    let folder = Folder::new("deploy-unit");
    let start = async |extra: &str| {
        std::fs::write(folder.path().join("henge.toml"), format!("dir = 'henge'\nlisten = '127.0.0.1:0'\n{extra}")).unwrap();
        let variable = setting(UNIT, "Environment=").unwrap().replace("%H", "host-1");
        let line = setting(UNIT, "ExecStart=/usr/local/bin/henge ").unwrap().replace("/etc/henge/", "");
        run(command("env").current_dir(folder.path()).args([&variable, PROGRAM]).args(line.split(' ')).arg("--stop-at-eof")).await
    };
    assert_contains(&start("").await.stderr, &[r#""name":"host-1""#]);
    assert_contains(&start("name = 'chosen'").await.stderr, &[r#""name":"chosen""#]);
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
async fn the_build_context_is_an_allowlist_that_cargo_can_load() {
    let folder = Folder::new("deploy-context");
    let mut rules = include_str!("../../.dockerignore").lines().filter(|line| !line.starts_with('#'));
    assert_eq!(rules.next(), Some("*"));
    let allowed: Vec<&str> = rules.map(|rule| rule.strip_prefix('!').unwrap()).collect();
    let script = format!(r#"tar cf - {} | tar xf - -C "$0" && cd "$0" && "$1" metadata --offline --no-deps"#, allowed.join(" "));
    let output =
        run(command("sh").current_dir(env!("CARGO_MANIFEST_DIR")).args(["-c", &script]).arg(folder.path()).arg(env!("CARGO")))
            .await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
}
