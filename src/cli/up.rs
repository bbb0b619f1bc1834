//! `henge up`: runs a local cluster.

mod banner;
mod roster;
mod s3;
mod security;
mod unused_flags;
mod zones;

use super::eviction::{parse_policy, parse_scopes, policy_without_scope};
use super::form::parse_partitions;
use super::layout::{plural, quoted};
use super::options::{
    PeerOptions, format_lease, format_sync, frontend_threads_parser, parse_lease, parse_memory, parse_script_time, parse_sync,
    parse_zone_delay,
};
use super::request_flags::parse_quorum;
use super::signals::{StopSignals, ignored, on_reload_signals};
use super::size::{format_size, parse_size};
use super::{Exit, GlobalArgs, build_profile, cgroup, cluster, output};
use crate::client::{Client, ClientError, Connector};
use crate::gateway::http::AllowedHost;
use crate::gateway::json::quorum_text;
use crate::gateway::resp;
use crate::gateway::s3::Domain;
use crate::limits;
use crate::message::{Quorum, Status, SyncMode};
use crate::ops::redis::MaxmemoryPolicy;
use crate::server::{TlsFiles, available_cores, data_dir, default_frontend_threads};
use clap::ArgMatches;
use roster::{PEERS_MAX, Roster, peer_name, peer_numbers};
use security::SecurityFiles;
use std::fs::{File, OpenOptions};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::{Instant, sleep, timeout};

/// The flags of `henge up`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Number of peers; a higher number grows an existing cluster [default: those in --dir, two per zone, or 5]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(PEERS_MAX)), help_heading = "Cluster")]
    peers: Option<u16>,
    /// Number of zones of a new cluster; the peers get zone-1, zone-2, ... in turn, also those that are added later
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=i64::from(zones::ZONES_MAX)))]
    #[arg(help_heading = "Cluster")]
    zones: Option<u16>,
    /// Delay all messages between peers in different zones by this long, each way, for example 30ms
    #[arg(long, value_name = "DURATION", value_parser = parse_zone_delay, help_heading = "Network")]
    zone_delay: Option<u64>,
    /// Peer i listens on 127.0.0.1 at this port + i, and 100 to 400 ports above that for HTTP, sharded Redis, S3 and serial Redis
    #[arg(long, default_value_t = 7400, value_parser = clap::value_parser!(u16).range(1..=65_000), help_heading = "Network")]
    base_port: u16,
    /// Parent of the peers' data directories
    #[arg(long, value_name = "DIR", default_value = "henge-data", help_heading = "Storage")]
    dir: PathBuf,
    /// Replication factor (N) of a new cluster [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(limits::REPLICAS_MAX)))]
    #[arg(help_heading = "Cluster")]
    replicas: Option<u8>,
    /// Number of partitions of a new cluster [default: 256]
    #[arg(long, value_parser = parse_partitions, help_heading = "Cluster")]
    partitions: Option<u16>,
    /// When to sync the write-ahead logs: always, interval:MS, never
    #[arg(long, default_value = "always", value_parser = parse_sync, help_heading = "Storage")]
    sync: SyncMode,
    /// Memory limit per peer, for example 4GiB [default: 1GiB, less under a cgroup limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, help_heading = "Storage")]
    memory: Option<u64>,
    /// Near the limit of memory or disk, delete the sharded keys with this prefix whose TTL ends soonest. Repeatable; "" for all
    /// of database 0
    #[arg(long, value_name = "PREFIX", help_heading = "Storage")]
    evict: Vec<String>,
    /// Like --evict, in this database of the sharded port: all of it, or the keys with a prefix. Repeatable
    #[arg(long, value_name = "NUMBER[:PREFIX]", help_heading = "Storage")]
    evict_db: Vec<String>,
    /// How long the data of a replaced large value or an abandoned upload is kept after its last use [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = parse_lease, help_heading = "Storage")]
    object_lease: Option<u64>,
    /// Use TLS and require tokens; writes DIR/tls/ca.pem and DIR/admin.token, and stays on for this --dir
    #[arg(long, help_heading = "Network")]
    tls: bool,
    /// Threads per peer for HTTP, Redis and S3 clients and for streams [default: from each peer's share of the cores]
    #[arg(long, value_name = "COUNT", value_parser = frontend_threads_parser(), help_heading = "Network")]
    frontend_threads: Option<u8>,
    /// Disable hedged reads
    #[arg(long, help_heading = "Network")]
    no_hedge: bool,
    /// Host names that the HTTP listener accepts besides localhost and IP addresses, such as a reverse proxy's; * accepts any
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Network")]
    http_allowed_hosts: Vec<AllowedHost>,
    /// Host names of the S3 listener besides localhost; clients may then address a bucket as BUCKET.NAME
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Network")]
    s3_domain: Vec<Domain>,
    /// Sentinel master names to list besides mymaster, for clients that look theirs up in the list, such as redis-py
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Network")]
    resp_master_names: Vec<resp::MasterName>,
    /// Optional Redis commands to allow: batch-multi (MULTI and MSET across hash tags), flush (FLUSHDB and FLUSHALL)
    #[arg(long, value_name = "FEATURE,...", value_delimiter = ',', help_heading = "Network")]
    resp_allow: Vec<resp::Feature>,
    /// Makes Redis commands on keys with this prefix linearizable also under faults; they then need a majority. Repeatable; "" for all
    #[arg(long, value_name = "PREFIX", help_heading = "Network")]
    resp_linearizable: Vec<String>,
    /// Replicas that a plain Redis read waits for: a number, one, quorum or all [default: quorum]
    #[arg(long, value_name = "R", value_parser = parse_quorum, help_heading = "Network")]
    resp_r: Option<Quorum>,
    /// Replicas that a plain Redis write waits for; below a majority, writes are not ordered [default: quorum]
    #[arg(long, value_name = "W", value_parser = parse_quorum, help_heading = "Network")]
    resp_w: Option<Quorum>,
    /// Set aside this part of --memory for the serial databases, and limit them to it; at most half [default: what is free, or
    /// a quarter if both ports have a cache]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Network")]
    serial_memory: Option<u64>,
    /// Near the memory limit, evict keys of this serial database: in all of it, or those with a prefix. Repeatable
    #[arg(long, value_name = "DB[:PREFIX]", help_heading = "Network")]
    serial_evict: Vec<String>,
    /// What --serial-evict may evict: volatile-lru (strings with a TTL) or allkeys-lru (all but lists and streams) [default:
    /// volatile-lru]
    #[arg(long, value_name = "POLICY", value_parser = parse_policy, help_heading = "Network")]
    maxmemory_policy: Option<MaxmemoryPolicy>,
    /// Processor time after which a Lua script or MULTI block is undone [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_script_time, help_heading = "Network")]
    script_time: Option<u64>,
    /// Memory that a script or block may always take; on the serial port it may also take what is free [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Network")]
    script_memory: Option<u64>,
}

impl Args {
    fn replicas(&self) -> u8 {
        self.replicas.unwrap_or(limits::REPLICAS_DEFAULT)
    }

    fn partitions(&self) -> u16 {
        self.partitions.unwrap_or(limits::PARTITIONS_DEFAULT)
    }

    fn security(&self) -> Option<SecurityFiles> {
        SecurityFiles::of(&self.dir, self.tls)
    }
}

/// Timeout for the peers to connect to each other once all of them respond.
const READY_DEADLINE: Duration = Duration::from_secs(60);
/// Polling interval during startup.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the peers may take to stop before they are killed.
const STOP_DEADLINE: Duration = Duration::from_secs(30);

/// Starts the peers, bootstraps the cluster, prints a summary and monitors the peers until Ctrl-C or SIGTERM.
pub async fn run(mut args: Args, matches: &ArgMatches, global: &GlobalArgs) -> Result<(), Exit> {
    let mut stop_signals = StopSignals::install()?;
    on_reload_signals(|signal| output::eprint_line(ignored(signal)))?;

    args.zones = zones::resolve(&args)?;
    let numbers = peer_numbers(&args);
    args.memory = args.memory.or_else(|| memory_share(numbers.len() as u16));
    args.frontend_threads = args.frontend_threads.or_else(|| thread_share(numbers.len(), args.memory));

    if global.tls_cert.is_some() || global.tls_key.is_some() {
        return Err(Exit::new(Exit::USAGE, "`henge up --tls` makes its own certificates; omit --tls-cert and --tls-key"));
    }
    check_serial_eviction(&args)?;
    unused_flags::check_client_flags(matches);

    // `--token-file` and `--tls-ca` are ignored: a shell may export them for the other commands, before their files exist.
    let mut connector = Connector::from(global.options()?);
    let program = std::env::current_exe()
        .map_err(|error| Exit::new(Exit::UNAVAILABLE, format!("cannot locate the henge executable: {error}")))?;
    let specs: Vec<PeerSpec> = numbers.into_iter().map(|number| PeerSpec::new(&args, global, &program, number)).collect();
    check_ports(&specs)?;

    create_data_dir(&args.dir)?;
    zones::record(&args)?;
    if let Some(files) = args.security() {
        connector.tls = files.issue(specs.iter().map(|spec| spec.name.as_str()), &args.s3_domain)?;
    }

    let mut peers = Vec::new();
    for mut spec in specs {
        let mut child = spec.start()?;
        let pipe = child.stdin.take();
        peers.push(PeerProcess { spec, child: Some(child), pipe });
    }

    let result = tokio::select! {
        started = start(&args, &mut peers, connector, global.json) => started,
        _ = stop_signals.next() => Ok(()),
    };
    // After a failed startup, the other peers' exit statuses would only repeat the error.
    stop_all(&mut peers, result.is_ok()).await;
    result
}

/// Refuses the flags that every peer would refuse, before any has been started.
fn check_serial_eviction(args: &Args) -> Result<(), Exit> {
    let scopes = parse_scopes("--serial-evict", &args.serial_evict)?;
    let lacks_scope = args.maxmemory_policy.is_some() && scopes.is_empty();
    if lacks_scope && !is_inherited("HENGE_SERIAL_EVICT", |file| file.serial_evict.is_some()) {
        return Err(policy_without_scope());
    }
    Ok(())
}

/// Each peer's share of the cgroup that they all run in. `None` if the usual default fits, or the peers inherit a setting.
fn memory_share(peers: u16) -> Option<u64> {
    let share = cgroup::default_memory(cgroup::memory_limit(), peers);
    (share < limits::MEMORY_BYTES_DEFAULT && !is_inherited("HENGE_MEMORY", |file| file.memory.is_some())).then_some(share)
}

/// Each peer's frontend threads, from its share of the cores. `None` if the usual default fits, or the peers inherit a setting.
fn thread_share(peers: usize, memory: Option<u64>) -> Option<u8> {
    let memory = memory.unwrap_or(limits::MEMORY_BYTES_DEFAULT);
    let [alone, share] = [1, peers.max(1)].map(|peers| default_frontend_threads(available_cores() / peers, memory));
    (share < alone && !is_inherited("HENGE_FRONTEND_THREADS", |file| file.frontend_threads.is_some())).then_some(share)
}

/// True if the peers get an option from this variable, or from their configuration file.
fn is_inherited(variable: &str, is_in_file: impl FnOnce(PeerOptions) -> bool) -> bool {
    let file = std::env::var_os("HENGE_CONFIG").and_then(|file| PeerOptions::from_file(Path::new(&file)).ok());
    std::env::var_os(variable).is_some() || file.is_some_and(is_in_file)
}

/// A peer's launch configuration.
struct PeerSpec {
    name: String,
    address: String,
    http: String,
    resp: String,
    /// `None` if another process has the port.
    s3: Option<String>,
    /// The address of the serial port. `None` if another process has that port.
    serial: Option<String>,
    log: PathBuf,
    /// Where the output of this run begins in the log file.
    log_start: usize,
    program: PathBuf,
    arguments: Vec<String>,
}

struct PeerProcess {
    spec: PeerSpec,
    /// `None` once the process has exited.
    child: Option<Child>,
    /// The write end of the child's standard input, held separately because `Child::wait` would close it.
    pipe: Option<ChildStdin>,
}

impl PeerSpec {
    fn new(args: &Args, global: &GlobalArgs, program: &Path, number: u16) -> PeerSpec {
        let name = peer_name(number);
        let [address, http, resp, s3, serial] =
            [0, 100, 200, 300, 400].map(|offset| format!("127.0.0.1:{}", args.base_port + offset + number));

        // An absolute path makes the printed restart command work from any directory.
        let dir = std::path::absolute(args.dir.join(&name)).unwrap_or_else(|_| args.dir.join(&name));
        let mut arguments = vec!["serve".to_string(), "--dir".to_string(), dir.display().to_string()];
        for (flag, at) in [("--listen", &address), ("--http", &http), ("--resp", &resp)] {
            arguments.extend([flag.to_string(), at.clone()]);
        }

        // The store works without these ports, so a conflict must not keep the cluster from starting.
        let mut open_if_free = |flag: &str, service: &str, at: String| {
            if let Err(error) = TcpListener::bind(&at) {
                output::eprint_line(format!("warning: {name} serves no {service}, because it cannot listen on {at}: {error}"));
                return None;
            }
            arguments.extend([flag.to_string(), at.clone()]);
            Some(at)
        };
        let s3 = open_if_free("--s3", "S3", s3);
        let serial = open_if_free("--resp-serial", "serial databases", serial);
        if serial.is_some() {
            arguments.extend(args.serial_evict.iter().map(|scope| format!("--serial-evict={scope}")));
            arguments.extend(args.maxmemory_policy.map(|policy| format!("--maxmemory-policy={}", policy.name())));
        }

        if let Some(zones) = args.zones {
            arguments.extend(["--zone".to_string(), zones::zone_name(number, zones)]);
        }
        if let Some(delay_ms) = args.zone_delay {
            arguments.extend(["--zone-delay".to_string(), format_lease(delay_ms)]);
        }
        if args.sync != SyncMode::Always {
            arguments.extend(["--sync".to_string(), format_sync(args.sync)]);
        }
        if let Some(memory) = args.memory {
            arguments.extend(["--memory".to_string(), format_size(memory)]);
        }
        if let Some(lease_ms) = args.object_lease {
            arguments.extend(["--object-lease".to_string(), format_lease(lease_ms)]);
        }
        if let Some(count) = args.frontend_threads {
            arguments.extend(["--frontend-threads".to_string(), count.to_string()]);
        }
        if args.no_hedge {
            arguments.push("--no-hedge".to_string());
        }

        arguments.extend(args.http_allowed_hosts.iter().map(|host| format!("--http-allowed-hosts={host}")));
        arguments.extend(args.evict.iter().map(|prefix| format!("--evict={prefix}")));
        arguments.extend(args.evict_db.iter().map(|range| format!("--evict-db={range}")));
        arguments.extend(args.s3_domain.iter().map(|domain| format!("--s3-domain={domain}")));
        arguments.extend(args.resp_master_names.iter().map(|name| format!("--resp-master-names={name}")));
        arguments.extend(args.resp_allow.iter().map(|feature| format!("--resp-allow={feature}")));
        arguments.extend(args.resp_linearizable.iter().map(|prefix| format!("--resp-linearizable={prefix}")));
        arguments.extend(args.serial_memory.map(|bytes| format!("--serial-memory={}", format_size(bytes))));
        arguments.extend(args.script_time.map(|ms| format!("--script-time={ms}ms")));
        arguments.extend(args.script_memory.map(|bytes| format!("--script-memory={}", format_size(bytes))));
        arguments.extend(args.resp_r.map(|r| format!("--resp-r={}", quorum_text(r))));
        arguments.extend(args.resp_w.map(|w| format!("--resp-w={}", quorum_text(w))));

        if let Some(file) = &global.secret_file {
            let file = std::path::absolute(file).unwrap_or_else(|_| file.clone());
            arguments.extend(["--secret-file".to_string(), file.display().to_string()]);
        }
        if let Some(TlsFiles { ca, certificate, key }) = args.security().map(|files| files.peer(&name)) {
            for (flag, file) in [("--tls-ca", ca), ("--tls-cert", certificate), ("--tls-key", key)] {
                arguments.extend([flag.to_string(), file.display().to_string()]);
            }
        }

        let log = args.dir.join(format!("{name}.log"));
        PeerSpec { name, address, http, resp, s3, serial, log, log_start: 0, program: program.to_path_buf(), arguments }
    }

    /// Spawns the peer. It stops when its standard input pipe closes, so it does not outlive this process, even after a crash.
    fn start(&mut self) -> Result<Child, Exit> {
        let failed = |error: std::io::Error| Exit::new(Exit::UNAVAILABLE, format!("cannot start {}: {error}", self.name));
        let log = open_log(&self.log)?;
        self.log_start = log.metadata().map_err(failed)?.len() as usize;

        Command::new(&self.program)
            .args(&self.arguments)
            .arg("--stop-at-eof")
            // Inherited settings would give all peers one name and address.
            .envs([("HENGE_NAME", &self.name), ("HENGE_ADVERTISE", &self.address)])
            // An empty list overrides an inherited --join: these peers form their own cluster.
            .env("HENGE_JOIN", ",")
            .env_remove("HENGE_TLS_CA")
            .env_remove("HENGE_REPLACE")
            .env_remove("HENGE_FROM")
            .stdin(Stdio::piped())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            // Ctrl-C signals the whole foreground group. A separate group lets this process manage and report the shutdown.
            .process_group(0)
            .spawn()
            .map_err(failed)
    }

    /// Prints a note and returns true if the peer has exited because it is no longer a member.
    fn report_departure(&self) -> bool {
        // The exit codes are those of any clean stop or unusable directory, so only the log can tell.
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(log.get(self.log_start..).unwrap_or_default());
        let has_departed =
            log.contains("this peer is no longer a member") || log.contains("has left or was removed from its cluster");
        if has_departed {
            output::eprint_line(format!("{} is no longer a member; its data directory can be deleted", self.name));
        }
        has_departed
    }

    /// The shell command that restarts this peer.
    fn serve_line(&self) -> String {
        let words = std::iter::once(self.program.display().to_string()).chain(self.arguments.iter().cloned());
        words.map(|word| quoted(&word)).collect::<Vec<_>>().join(" ")
    }
}

/// Bootstraps or grows the cluster, prints a summary and monitors the peers. Returns only on error.
async fn start(args: &Args, peers: &mut [PeerProcess], connector: Connector, json: bool) -> Result<(), Exit> {
    for peer in &mut *peers {
        wait_until_listening(peer, &connector).await?;
    }
    let addresses: Vec<String> = peers.iter().filter(|peer| peer.child.is_some()).map(|peer| peer.spec.address.clone()).collect();
    if addresses.is_empty() {
        return Err(Exit::new(Exit::REFUSED, "all of these peers have left their cluster; raise --peers, or choose another --dir"));
    }

    let Roster { mut members, joiners, is_new } = roster::assemble(args, addresses, &connector).await?;
    let client = Client::connect_with(&members, connector.clone()).await?;
    let mut statuses = wait_until_linked(&client, peers, &members).await?;

    if !joiners.is_empty() {
        output::eprint_line(format!("adding {} to the cluster", plural(joiners.len(), "peer")));
        cluster::grow(&members, joiners.clone(), &connector).await.map_err(|Exit { code, message }| Exit {
            code,
            message: message.map(|message| format!("{message}; without --peers, `henge up` starts the cluster as it is")),
        })?;
        members.extend(joiners);
        statuses = wait_until_linked(&client, peers, &members).await?;
    }

    if let Some(files) = args.security() {
        files.ensure_admin_token(&members, &connector).await?;
    }
    let has_s3 = offer_s3(args, peers, &members, &connector).await;

    let rows = banner::rows(peers, &statuses, &connector).await;
    banner::check_delay(args, &rows);
    build_profile::warn_if_unoptimized();
    let shown = if json { banner::show_json(&rows) } else { banner::show(args, &rows, is_new, has_s3) };
    // The cluster is useful without its banner.
    if let Err(Exit { message: Some(message), .. }) = shown {
        output::eprint_line(message);
    }

    watch(peers).await;
    Ok(())
}

/// Writes the variables for S3 clients, and returns whether it could. The cluster is useful without them.
async fn offer_s3(args: &Args, peers: &[PeerProcess], members: &[String], connector: &Connector) -> bool {
    let mut running = peers.iter().filter(|peer| peer.child.is_some() && members.contains(&peer.spec.address));
    let Some(address) = running.find_map(|peer| peer.spec.s3.as_deref()) else { return false };
    let ca = args.security().map(|files| files.ca);
    let written = s3::write_env(&args.dir, address, ca.as_deref(), members, connector).await;
    if let Err(Exit { message: Some(message), .. }) = &written {
        output::eprint_line(format!("warning: no credentials for S3 clients were written: {message}"));
    }
    written.is_ok()
}

/// Waits until a peer has replayed its WAL and responds. If it exits instead, the error includes its last log line.
async fn wait_until_listening(peer: &mut PeerProcess, connector: &Connector) -> Result<(), Exit> {
    while peer.child.is_some() {
        let connected = Client::connect_with(std::slice::from_ref(&peer.spec.address), connector.clone()).await;
        match connected {
            Ok(_) => return check_alive(peer),
            Err(ClientError::Unreachable { .. } | ClientError::Lost { .. }) => sleep(POLL_INTERVAL).await,
            Err(error) => return Err(error.into()),
        }
        check_alive(peer)?;
    }
    Ok(())
}

/// Waits until the peers at the addresses in `members` are linked to each other, except those that leave meanwhile.
async fn wait_until_linked(client: &Client, peers: &mut [PeerProcess], members: &[String]) -> Result<Vec<Status>, Exit> {
    let deadline = Instant::now() + READY_DEADLINE;
    loop {
        for peer in &mut *peers {
            check_alive(peer)?;
        }
        let running = peers.iter().filter(|peer| peer.child.is_some()).map(|peer| &peer.spec.address);
        let addresses: Vec<&String> = running.filter(|address| members.contains(address)).collect();

        let mut statuses = Vec::new();
        let mut missing = String::new();
        for address in &addresses {
            match client.status_at(address).await {
                Ok(status) => statuses.push(status),
                Err(failure) => missing = failure.message,
            }
        }

        let linked = |status: &Status| {
            status.links.iter().filter(|link| link.up && addresses.contains(&&link.address)).count() + 1 >= addresses.len()
        };
        if let Some(unlinked) = statuses.iter().find(|status| !linked(status)) {
            missing = format!("{} is not connected to all peers", unlinked.member.name);
        }

        if missing.is_empty() {
            return Ok(statuses);
        }
        if Instant::now() >= deadline {
            let message =
                format!("startup timed out after {} s: {missing}; see the peers' log files in --dir", READY_DEADLINE.as_secs());
            return Err(Exit::new(Exit::UNAVAILABLE, message));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if the peer has exited, unless it has left the cluster.
fn check_alive(peer: &mut PeerProcess) -> Result<(), Exit> {
    let exited = peer.child.as_mut().and_then(|child| child.try_wait().ok().flatten());
    let Some(status) = exited else { return Ok(()) };
    peer.child = None;
    if peer.spec.report_departure() {
        return Ok(());
    }

    let last_log_line = last_line(&peer.spec.log).unwrap_or_else(|| "no log output".to_string());
    Err(Exit::new(Exit::UNAVAILABLE, format!("{} did not start ({}): {last_log_line}", peer.spec.name, describe(status))))
}

/// Reports each child's exit with a restart command. Never returns, because manually restarted peers are not children and may still
/// be running.
async fn watch(peers: &mut [PeerProcess]) {
    let watchers = peers.iter_mut().map(|PeerProcess { spec, child, .. }| async move {
        let Some(running) = child else { return };
        let status = running.wait().await;
        *child = None;
        if spec.report_departure() {
            return;
        }

        let cause = status.map_or_else(|error| error.to_string(), describe);
        output::eprint_lines(format!(
            "\n{} exited ({cause}); its log is {}; restart it with:\n  {}",
            spec.name,
            spec.log.display(),
            spec.serve_line()
        ));
    });

    let mut all: Vec<_> = watchers.map(Box::pin).collect();
    std::future::poll_fn(|context| {
        all.retain_mut(|watcher| watcher.as_mut().poll(context).is_pending());
        std::task::Poll::<()>::Pending
    })
    .await;
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// Stops all children by closing their standard input, and kills any still running after `STOP_DEADLINE`.
async fn stop_all(peers: &mut [PeerProcess], report_failures: bool) {
    for peer in &mut *peers {
        drop(peer.pipe.take());
    }

    let running: Vec<_> = peers.iter_mut().filter_map(|peer| Some((&peer.spec, peer.child.as_mut()?))).collect();
    if running.is_empty() {
        return;
    }

    output::eprint_line(format!("stopping {}", plural(running.len(), "peer")));
    let deadline = Instant::now() + STOP_DEADLINE;
    for (spec, child) in running {
        match timeout(deadline.saturating_duration_since(Instant::now()), child.wait()).await {
            Ok(Ok(status)) if status.success() || !report_failures => {}
            Ok(Ok(status)) => output::eprint_line(format!(
                "{} did not stop cleanly ({}); see {}",
                spec.name,
                describe(status),
                spec.log.display()
            )),
            Ok(Err(error)) => output::eprint_line(format!("cannot wait for {}: {error}", spec.name)),
            Err(_) => {
                output::eprint_line(format!("{} did not stop in time; killing it (acknowledged writes are safe)", spec.name));
                let _ = child.kill().await;
            }
        }
    }
}

/// Every port has to be free before anything is started.
fn check_ports(specs: &[PeerSpec]) -> Result<(), Exit> {
    for (name, address) in
        specs.iter().flat_map(|peer| [&peer.address, &peer.http, &peer.resp].map(|address| (&peer.name, address)))
    {
        if let Err(error) = TcpListener::bind(address) {
            let message = format!(
                "{name} cannot listen on {address}: {error}; stop the process using the port (another `henge up`?), or choose another --base-port; nothing was started"
            );
            return Err(Exit::new(Exit::UNAVAILABLE, message));
        }
    }
    Ok(())
}

fn create_data_dir(dir: &Path) -> Result<(), Exit> {
    let failed =
        |error| Exit::new(Exit::REFUSED, format!("cannot create directory {}: {error}; choose another --dir", dir.display()));
    data_dir::create(dir).map_err(failed)
}

/// Opens a peer's log file for appending, or truncates it if it is too large.
fn open_log(path: &Path) -> Result<File, Exit> {
    let is_oversized = std::fs::metadata(path).is_ok_and(|found| found.len() > EVENT_LOG_BYTES_MAX);
    let opened = match is_oversized {
        true => File::create(path),
        false => OpenOptions::new().create(true).append(true).open(path),
    };
    opened.map_err(|error| Exit::new(Exit::REFUSED, format!("cannot write {}: {error}; choose another --dir", path.display())))
}

/// Log files larger than this many bytes are truncated at the next startup.
const EVENT_LOG_BYTES_MAX: u64 = 16 << 20;

fn last_line(path: &Path) -> Option<String> {
    let text = std::fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&text);
    let last = text.lines().rfind(|line| !line.trim().is_empty())?;
    // The caller's message gets its own prefix.
    Some(last.strip_prefix("henge: ").unwrap_or(last).to_string())
}
