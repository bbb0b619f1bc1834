//! TLS and tokens, against real peers on loopback.

mod authority;
mod certificates;
mod connection;
mod matrix;
pub mod operations;
mod renewal;
mod rollout;
mod sentinel;
mod tokens;

pub use connection::Message;

use crate::harness::process::CommandOutput;
use crate::harness::s3::Credentials;
use crate::harness::{Cluster, Folder, Frontend, Peer, henge, until};
use connection::Identity;
use rcgen::{CertificateParams, Issuer, KeyPair};
use serde_json::Value;
use std::path::Path;
use std::time::SystemTime;

/// Peers with certificates from `henge tls init`.
struct Site {
    // Declared first, so that the processes exit before their directory is removed.
    peers: Vec<Peer>,
    folder: Folder,
}

impl Site {
    /// Unstarted peers that require TLS, with all frontends.
    async fn new(name: &str, count: usize) -> Site {
        let Cluster { peers, folder } = Cluster::new(name, count).serving(&[Frontend::Http, Frontend::Resp, Frontend::S3]);
        let mut site = Site { peers, folder };
        for dir in ["tls", "other-tls"] {
            succeeds(henge(&["tls", "init", "--dir", &site.path(dir), "peer"]).await);
        }
        for index in 0..count {
            site.peers[index].arguments = site.peer_flags();
        }
        site
    }

    /// A running cluster with the token `admin`.
    async fn formed(name: &str, count: usize) -> Site {
        let mut site = Site::new(name, count).await;
        site.form(count).await;
        site
    }

    async fn form(&mut self, count: usize) {
        for index in 0..count {
            self.start(index).await;
        }
        let addresses: Vec<&str> = self.peers[..count].iter().map(|peer| peer.address.as_str()).collect();
        succeeds(self.as_peer(0, &format!("form --partitions 8 {}", addresses.join(" "))).await);
        self.linked(count).await;
        succeeds(self.as_peer(0, &format!("token create admin --rights admin -o {}", self.path("admin.token"))).await);
    }

    /// Starts a peer and waits until it listens.
    async fn start(&mut self, index: usize) {
        let peer = &mut self.peers[index];
        let before = peer.stderr().len();
        peer.launch();
        until("a ready peer", async || {
            assert!(peer.is_running(), "{}", peer.stderr());
            peer.stderr()[before..].contains(" ready ").then_some(())
        })
        .await;
    }

    /// Waits until `count` peers are all linked to each other.
    async fn linked(&self, count: usize) {
        until("all links", async || {
            let peers = json_lines(&self.as_peer(0, "status --json").await.stdout);
            let links = peers.iter().filter_map(|peer| peer["links"].as_array()).flatten();
            (links.filter(|link| link["up"] == true).count() == count * (count - 1) && peers.len() >= count).then_some(())
        })
        .await;
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn peer_flags(&self) -> Vec<String> {
        let files = [("--tls-ca", "ca.pem"), ("--tls-cert", "peer.pem"), ("--tls-key", "peer.key")];
        files.iter().flat_map(|(flag, file)| [flag.to_string(), self.path(&format!("tls/{file}"))]).collect()
    }

    /// Runs a command at one peer. Its words are separated by spaces.
    async fn run(&self, index: usize, command: &str, flags: &[String]) -> CommandOutput {
        let flags = flags.iter().map(String::as_str);
        henge(&command.split(' ').chain(["--peer", &self.peers[index].address]).chain(flags).collect::<Vec<_>>()).await
    }

    async fn as_peer(&self, index: usize, command: &str) -> CommandOutput {
        self.run(index, command, &self.peer_flags()).await
    }

    async fn as_token(&self, name: &str, index: usize, command: &str) -> CommandOutput {
        let flags = ["--tls-ca".into(), self.path("tls/ca.pem"), "--token-file".into(), self.path(&format!("{name}.token"))];
        self.run(index, command, &flags).await
    }

    /// Creates a token in `NAME.token`, and returns it.
    async fn token(&self, name: &str, flags: &str) -> String {
        let file = format!("{name}.token");
        succeeds(self.as_token("admin", 0, &format!("token create {name} {flags} -o {}", self.path(&file))).await);
        self.read(&file).trim().to_string()
    }

    /// Like `token`, for one that also has an S3 secret.
    async fn identity(&self, name: &str, flags: &str) -> Identity {
        let created = succeeds(self.as_token("admin", 0, &format!("token create {name} {flags} --s3 --json")).await);
        let [token, access_key, secret] = ["token", "access_key_id", "secret_access_key"]
            .map(|field| json_lines(&created.stdout)[0][field].as_str().unwrap().to_string());
        std::fs::write(self.path(&format!("{name}.token")), &token).unwrap();
        std::fs::write(self.path(&format!("{name}.secret")), &secret).unwrap();
        Identity { s3: Some(Credentials { access_key, secret }), ..Identity::of(&token) }
    }

    /// Writes `tls/NAME.pem` and `tls/NAME.key`: a certificate from the cluster's CA, as `change` leaves it.
    fn issue(&self, name: &str, host: &str, change: impl FnOnce(&mut CertificateParams)) {
        self.issue_in("tls", name, host, change);
    }

    /// Like `issue`, from the CA in `dir`.
    fn issue_in(&self, dir: &str, name: &str, host: &str, change: impl FnOnce(&mut CertificateParams)) {
        let [ca, ca_key] = ["pem", "key"].map(|extension| self.read(&format!("{dir}/ca.{extension}")));
        let issuer = Issuer::from_ca_cert_pem(&ca, KeyPair::from_pem(&ca_key).unwrap()).unwrap();
        let (mut params, key) = (CertificateParams::new([host.to_string()]).unwrap(), KeyPair::generate().unwrap());
        change(&mut params);
        std::fs::write(self.path(&format!("{dir}/{name}.pem")), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        std::fs::write(self.path(&format!("{dir}/{name}.key")), key.serialize_pem()).unwrap();
    }

    /// Asserts that no log or data directory has a token, a key or the secret, and that no peer has panicked.
    fn assert_nothing_leaked(&self) {
        let is_secret = |path: &Path| {
            path.extension().is_some_and(|extension| ["token", "key", "secret"].iter().any(|known| extension == *known))
        };
        let files =
            |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
        let secret_files = [files(self.folder.path()), files(&self.folder.path().join("tls"))].concat();
        let secrets: String =
            secret_files.iter().filter(|path| is_secret(path)).map(|path| std::fs::read_to_string(path).unwrap() + "\n").collect();
        let secrets: Vec<&str> =
            secrets.lines().filter(|line| line.len() >= 16 && !line.starts_with("-----")).chain(["panicked"]).collect();
        assert!(secrets.len() > 2);
        for peer in &self.peers {
            let text = peer.stderr() + &String::from_utf8_lossy(&std::fs::read(peer.dir.join("TOKENS")).unwrap_or_default());
            assert!(secrets.iter().all(|secret| !text.contains(secret)), "{}: {text}", peer.name);
        }
    }
}

/// Makes a certificate expire at a point in time.
fn expire_at(time: SystemTime) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.not_after = rcgen::date_time_ymd(1970, 1, 1) + time.duration_since(SystemTime::UNIX_EPOCH).unwrap()
}

#[track_caller]
fn succeeds(output: CommandOutput) -> CommandOutput {
    assert_eq!(output.code, Some(0), "{output:?}");
    output
}

#[track_caller]
fn fails(output: &CommandOutput, code: i32, message: &str) {
    assert!(output.code == Some(code) && output.stderr.contains(message), "expected {code} and {message:?}: {output:?}");
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
