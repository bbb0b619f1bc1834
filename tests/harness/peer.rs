//! A peer and its listeners.

use super::http::Endpoint;
use super::process::Process;
use super::{free_address, until};
use henge::client::{Client, Options};
use henge::message::Status;
use henge::unstable::client::Admin;
use henge::unstable::membership::{AdminReply, AdminRequest, PROTOCOL_MIN};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

/// A protocol with a listener of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Frontend {
    Native,
    Http,
    Resp,
    S3,
    Serial,
}

impl Frontend {
    fn flag(self) -> &'static str {
        match self {
            Frontend::Native => "--listen",
            Frontend::Http => "--http",
            Frontend::Resp => "--resp",
            Frontend::S3 => "--s3",
            Frontend::Serial => "--resp-serial",
        }
    }
}

/// A peer, running or not.
pub struct Peer {
    pub name: String,
    pub address: String,
    pub dir: PathBuf,
    /// Extra arguments for `serve`.
    pub arguments: Vec<String>,
    /// Wrapper command and its arguments; empty to run the peer directly.
    pub wrapper: Vec<String>,
    /// The addresses of all frontends but the native one.
    listeners: BTreeMap<Frontend, String>,
    folder: PathBuf,
    process: Option<Process>,
}

impl Peer {
    /// An unstarted peer with a free port and a data directory under `folder`.
    pub fn new(folder: &Path, name: &str) -> Peer {
        Peer {
            name: name.to_string(),
            address: free_address(),
            dir: folder.join(name),
            arguments: Vec::new(),
            wrapper: Vec::new(),
            listeners: BTreeMap::new(),
            folder: folder.to_path_buf(),
            process: None,
        }
    }

    /// Adds frontends to the native one, from the next start on. Each gets a free port, which it keeps across restarts.
    pub fn serve(&mut self, frontends: &[Frontend]) {
        for frontend in frontends {
            self.listeners.insert(*frontend, free_address());
        }
    }

    /// Appends to `arguments`.
    pub fn add_flags(&mut self, flags: &[&str]) {
        self.arguments.extend(flags.iter().map(ToString::to_string));
    }

    #[track_caller]
    pub fn address_of(&self, frontend: Frontend) -> &str {
        match frontend {
            Frontend::Native => &self.address,
            _ => self.listeners.get(&frontend).expect("the peer serves this frontend"),
        }
    }

    /// A client of the HTTP frontend.
    #[track_caller]
    pub fn http(&self) -> Endpoint {
        Endpoint(self.address_of(Frontend::Http).to_string())
    }

    /// The address of the Redis frontend.
    #[track_caller]
    pub fn resp(&self) -> &str {
        self.address_of(Frontend::Resp)
    }

    /// Spawns the peer without waiting for it.
    pub fn launch(&mut self) -> &mut Process {
        let dir = self.dir.display().to_string();
        let mut arguments: Vec<String> = ["serve", "--dir", &dir, "--stop-at-eof"].map(Into::into).into();
        for frontend in [Frontend::Native].iter().chain(self.listeners.keys()) {
            arguments.extend([frontend.flag(), self.address_of(*frontend)].map(String::from));
        }
        arguments.extend(self.arguments.iter().cloned());

        self.process.insert(Process::start_wrapped(&self.wrapper, &self.folder, &self.name, &arguments))
    }

    /// Starts the peer and waits until it responds.
    pub async fn start(&mut self) {
        let (name, address) = (self.name.clone(), self.address.clone());
        let process = self.launch();
        until(&format!("a response from {name}"), async || {
            assert!(process.exit_status().is_none(), "{name} exited: {}", process.stderr());
            Client::connect(std::slice::from_ref(&address), Options::default()).await.ok()
        })
        .await;
    }

    /// Waits until the peer's cluster has raised an old protocol, which it must before it takes writes.
    pub async fn upgraded(&self) {
        until("the upgrade of the cluster", async || {
            let admin = Admin::connect(&self.address, &Options::default()).await.ok()?;
            let AdminReply::Report(report) = admin.request(AdminRequest::Inspect).await.ok()? else { return None };
            (report.ring?.config.protocol >= PROTOCOL_MIN).then_some(())
        })
        .await;
    }

    /// Starts a peer that is expected to exit. Returns the exit code and this run's stderr.
    pub async fn run_until_exit(&mut self) -> (Option<i32>, String) {
        let before = self.stderr().len();
        let status = self.launch().wait().await;
        self.process = None;
        (status.code(), self.stderr().split_off(before))
    }

    /// Sends the peer a signal.
    pub fn signal(&mut self, signal: Signal) {
        self.process.as_mut().expect("the peer is running").signal(signal);
    }

    /// Kills the peer with SIGKILL.
    pub async fn kill(&mut self) {
        let mut process = self.process.take().expect("the peer is running");
        process.signal(Signal::KILL);
        process.wait().await;
    }

    /// Stops the peer cleanly with SIGTERM.
    pub async fn stop(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("the peer is running");
        process.signal(Signal::TERM);
        process.wait().await
    }

    /// Waits for the peer to exit.
    pub async fn wait(&mut self) -> ExitStatus {
        let status = self.process.as_mut().expect("the peer is running").wait().await;
        self.process = None;
        status
    }

    #[cfg(target_os = "linux")]
    pub fn assert_peak_memory_below(&self, bytes: u64) {
        super::machine::assert_has_a_core();
        let peak = self.status_bytes("VmHWM");
        assert!(peak < bytes, "{} kB", peak >> 10);
    }

    /// A size from the kernel's status of the process.
    #[cfg(target_os = "linux")]
    pub fn status_bytes(&self, name: &str) -> u64 {
        let status = self.process_status();
        let size = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.strip_suffix("kB")).unwrap();
        size.trim().parse::<u64>().unwrap() << 10
    }

    /// Waits until the process has done what it can for its clients: none of its threads is runnable, several times in a row.
    /// On a busy machine even its timers keep it runnable, so a second of processor time also ends the wait.
    #[cfg(target_os = "linux")]
    pub async fn until_idle(&self) {
        let threads = format!("/proc/{}/task", self.process_id());
        let is_runnable =
            |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(") R "));

        let ticks_max = self.processor_ticks() + 100;
        let mut idle_samples = 0;
        until("the peer is idle", async || {
            let is_busy = std::fs::read_dir(&threads).unwrap().flatten().any(is_runnable);
            idle_samples = if is_busy { 0 } else { idle_samples + 1 };
            (idle_samples == 3 || self.processor_ticks() >= ticks_max).then_some(())
        })
        .await;
    }

    /// The kernel's description of the process.
    #[cfg(target_os = "linux")]
    pub fn process_status(&self) -> String {
        let id = self.process_id();
        std::fs::read_to_string(format!("/proc/{id}/status")).unwrap()
    }

    /// The time that the peer's threads have spent on a processor, in clock ticks.
    #[cfg(target_os = "linux")]
    pub fn processor_ticks(&self) -> u64 {
        let id = self.process_id();
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap();

        // After the program's name, the 12th and 13th fields are the times in user and in kernel mode.
        let (_, fields) = stat.rsplit_once(") ").unwrap();
        fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the peer runs").id()
    }

    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    /// The peer's stderr from all runs.
    pub fn stderr(&self) -> String {
        let path = self.folder.join(format!("{}.err", self.name));
        String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
    }

    /// The peer's status, or `None` if it does not respond.
    pub async fn status(&self) -> Option<Status> {
        let client = Client::connect(std::slice::from_ref(&self.address), Options::default()).await.ok()?;
        client.status_at(&self.address).await.ok()
    }
}
