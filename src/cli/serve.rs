//! `henge serve`: runs one peer.

use super::cluster::{auto_found, auto_join};
use super::eviction::{parse_scopes, serial_eviction};
use super::global::{Secrets, read_credential, read_token};
use super::options::PeerOptions;
use super::reexec::{Reexec, is_restart};
use super::reload::{Reloader, Sources};
use super::signals::{StartupGuard, ignored, on_reload_signals};
use super::size::format_size;
use super::{Exit, GlobalArgs, cgroup, logging, replace, shared_options};
use crate::auth::text_file;
use crate::client::{Connector, Options};
use crate::gateway::{Token, http, resp, s3};
use crate::limits;
use crate::ops::redis::SerialSettings;
use crate::peer::EvictionPolicy;
use crate::server::{
    Config, FrontendTls, Gateway, S3Credentials, ServeError, ServerTls, TlsFiles, check_dial_address, check_http_address, serve,
};
use bytes::Bytes;
use clap::ArgMatches;
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};
use tracing_subscriber::filter::Targets;

/// The flags of `henge serve`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    pub(super) options: PeerOptions,
    /// TOML configuration file; flags and environment variables override it
    #[arg(long, env = "HENGE_CONFIG", value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// On this startup, move a log that is corrupt, or that other peers rejected as stale, to quarantine/ and continue with the
    /// readable data
    #[arg(long, help_heading = "Recovery")]
    quarantine: bool,
    /// Replace this member (name, address or id) after its data was lost; --dir must not belong to a cluster
    #[arg(long, env = "HENGE_REPLACE", value_name = "MEMBER", help_heading = "Recovery")]
    replace: Option<String>,
    /// With --replace: a running peer to fetch the member list from [default: any of --join and --seeds]
    #[arg(long, env = "HENGE_FROM", value_name = "HOST:PORT", help_heading = "Recovery")]
    from: Option<String>,
    /// Stop gracefully at the end of standard input
    #[arg(long, hide = true)]
    stop_at_eof: bool,
}

/// Runs one peer until SIGTERM or Ctrl-C.
pub async fn run(args: Args, matches: &ArgMatches, global: &GlobalArgs) -> Result<(), Exit> {
    check_recovery_flags(&args, matches)?;

    // The handler is installed first, since reading the options can block.
    let loaded = Arc::new(OnceLock::new());
    let reloadable = loaded.clone();
    on_reload_signals(move |signal| on_signal(signal, reloadable.clone()))?;
    let startup = StartupGuard::arm()?;
    let reexec = Reexec::prepare();

    let sources = Sources { arguments: args.options, global: global.clone(), matches: matches.clone(), file: args.config };
    let options = sources.resolve()?;
    let (mut config, gateways) = prepare(&options)?;
    let join = join_addresses(&options)?;
    let others = other_peers(&options)?;

    let connector = Connector {
        tls: config.tls.as_ref().map(|tls| tls.dialler().clone()),
        old_secret: config.old_secret.clone(),
        ..Options { secret: config.secret.clone(), ..Options::default() }.into()
    };

    let log_filter = logging::start(options.log, log_filter(&options)?);
    let tuning = watch::Sender::new(None);
    config.tuning = Some(tuning.subscribe());
    let tls = config.tls.clone();
    let frontend_tls = config.frontend_tls.clone();
    loaded.get_or_init(|| Mutex::new(Reloader { sources, current: options, tls, frontend_tls, log_filter, tuning }));

    if let Some(limit) = cgroup::memory_limit().filter(|limit| *limit <= config.memory_bytes as u64) {
        tracing::warn!(
            limit,
            memory = config.memory_bytes,
            "--memory is not below the cgroup's limit; the kernel may kill this process"
        );
    }
    super::allocator::fit_allocator(config.memory_bytes);

    config.stop_at_eof = args.stop_at_eof;
    if !is_restart() {
        config.quarantine = args.quarantine;
        // Compose expands an unset variable to the empty string.
        if let Some(member) = args.replace.filter(|member| !member.is_empty() && !args.quarantine) {
            let contacts = args.from.filter(|from| !from.is_empty()).map_or_else(|| others.clone(), |from| vec![from]);
            replace::prepare(&member, &contacts, &connector, &mut config).await?;
        }
    }

    // A founder that may also join must ask the others first, and has to respond meanwhile.
    let asks_before_founding = config.found && !join.is_empty() && !others.is_empty();
    config.found &= !asks_before_founding;

    let advertised = config.advertised.clone();
    let ready = || {
        drop(startup);
        notify_ready();
        let Some(me) = advertised.get().cloned() else { return };
        tokio::spawn(async move {
            if asks_before_founding {
                auto_found::run(&me, &others, &connector).await;
            }
            if !join.is_empty() {
                auto_join::run(me, join, connector).await;
            }
        });
    };

    let result = serve(config, gateways, ready).await;
    if let Err(ServeError::RestartNeeded { .. }) = &result {
        reexec.exec();
    }
    result.map_err(|error| Exit::new(exit_code(&error), error.to_string()))
}

/// Refuses recovery flags that conflict. Their variables are not checked: they may be empty, or left from an earlier recovery.
fn check_recovery_flags(args: &Args, matches: &ArgMatches) -> Result<(), Exit> {
    let is_flag = |id: &str| matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
    if is_flag("from") && args.replace.is_none() {
        return Err(Exit::new(Exit::USAGE, "--from needs --replace, with the member whose data was lost"));
    }
    if is_flag("replace") && args.quarantine {
        return Err(Exit::new(Exit::USAGE, "--replace cannot be used with --quarantine; choose one"));
    }
    Ok(())
}

/// Builds the server configuration and frontends, reading any referenced files. Exit code 2 if an option is missing or invalid.
pub(super) fn prepare(options: &PeerOptions) -> Result<(Config, Vec<Gateway>), Exit> {
    let Some(dir) = options.dir.clone() else {
        return Err(Exit::new(Exit::USAGE, "no data directory; set --dir, HENGE_DIR, or `dir` in the --config file"));
    };
    log_filter(options)?;
    join_addresses(options)?;

    let secrets = Secrets::read(options.secret_file.as_deref(), options.old_secret_file.as_deref())?;
    if options.old_secret_file.is_some() && secrets.current.is_none() {
        return Err(Exit::new(Exit::USAGE, "--old-secret-file needs the new secret in --secret-file"));
    }

    let listen = options.listen.clone().unwrap_or_default();
    let advertise = options.advertise.as_deref().map(|address| dial_address("--advertise", address)).transpose()?;
    let http_advertise = options.http_advertise.as_ref().map(|text| checked_address("--http-advertise", text, check_http_address));
    let client_token = client_token(options)?;
    let config = Config {
        name: name(options, &dir)?,
        dir,
        zone: label("--zone", options.zone.as_deref().unwrap_or_default(), limits::ZONE_BYTES_MAX)?,
        weight: options.weight.unwrap_or(1),
        secret: secrets.current,
        found: options.found.unwrap_or_default(),
        sync: options.sync.unwrap_or_default(),
        hedges: !options.no_hedge.unwrap_or_default(),
        slow_request: Duration::from_millis(options.slow_ms.unwrap_or(limits::SLOW_REQUEST_MS_DEFAULT)),
        memory_bytes: usize::try_from(options.memory.unwrap_or(limits::MEMORY_BYTES_DEFAULT)).unwrap_or(usize::MAX),
        unload_after: options
            .unload_after
            .map_or(Duration::from_millis(limits::UNLOAD_AFTER_MS), |seconds| Duration::from_secs(seconds.into())),
        tls: server_tls(options, advertise.as_ref().unwrap_or(&listen))?,
        listen,
        advertise,
        frontend_tls: frontend_tls(options)?,
        old_secret: secrets.old,
        require_token: options.require_token,
        client_token: client_token.clone(),
        s3_credentials: s3_credentials(options)?,
        seeds: addresses("--seeds", &options.seeds)?,
        object_lease: options.object_lease.map(Duration::from_millis),
        repair_rate: options.repair_rate.and_then(NonZeroU64::new),
        eviction: EvictionPolicy {
            prefixes: cache_prefixes(options)?,
            exempt: prefixes(&options.resp_linearizable),
            lease_ms: options.object_lease.unwrap_or(limits::OBJECT_LEASE_MS),
        },
        shared_options: shared_options::of_peer(options)?,
        upload_lifetime_ms: options.s3_upload_lifetime,
        http_advertise: http_advertise.transpose()?,
        frontend_threads: options.frontend_threads,
        zone_delay: options.zone_delay.filter(|ms| *ms > 0).map(Duration::from_millis),
        collect_free_pages: Some(mimalloc::collect),
        ..Config::default()
    };
    Ok((config, gateways(options, client_token)?))
}

fn client_token(options: &PeerOptions) -> Result<Option<Token>, Exit> {
    match (options.client_token.as_deref(), options.client_token_file.as_deref()) {
        (None, None) => Ok(None),
        (None | Some(""), Some(file)) => read_token(file).map(Some),
        // Compose expands an unset variable to the empty string. That is refused, since ignoring it could leave the ports open.
        (Some(text), None) => Token::new(text.as_bytes())
            .map(Some)
            .map_err(|error| Exit::new(Exit::USAGE, format!("invalid --client-token or HENGE_CLIENT_TOKEN: {error}"))),
        (Some(_), Some(_)) => Err(Exit::new(Exit::USAGE, "set only one of --client-token and --client-token-file")),
    }
}

fn s3_credentials(options: &PeerOptions) -> Result<Option<S3Credentials>, Exit> {
    // Compose expands an unset variable to the empty string.
    let access_key = options.s3_access_key.as_deref().filter(|key| !key.is_empty());
    let secret_key = options.s3_secret_key.as_deref().filter(|key| !key.is_empty());

    let credentials = match (access_key, secret_key, &options.s3_secret_key_file) {
        (None, None, None) => return Ok(None),
        (Some(access_key), Some(secret_key), None) => S3Credentials::new(access_key, secret_key),
        (Some(access_key), None, Some(file)) => {
            let unreadable = |error| Exit::new(Exit::USAGE, format!("cannot use --s3-secret-key-file {}: {error}", file.display()));
            let contents = read_credential(file).map_err(unreadable)?;
            S3Credentials::new(access_key, String::from_utf8_lossy(&text_file::normalize(&contents)).trim())
        }
        _ => {
            return Err(Exit::new(
                Exit::USAGE,
                "set --s3-access-key together with one of --s3-secret-key and --s3-secret-key-file",
            ));
        }
    };
    credentials.map(Some).map_err(|error| Exit::new(Exit::USAGE, error.to_string()))
}

/// Loads the TLS files of the peer that advertises `address`.
fn server_tls(options: &PeerOptions, address: &str) -> Result<Option<ServerTls>, Exit> {
    let is_optional = options.tls_optional.unwrap_or_default();
    let files = match (options.tls_ca.clone(), options.tls_cert.clone(), options.tls_key.clone()) {
        (None, None, None) if !is_optional || options.frontend_tls_cert.is_some() => return Ok(None),
        (Some(ca), Some(certificate), Some(key)) => TlsFiles { ca, certificate, key },
        _ => {
            return Err(Exit::new(
                Exit::USAGE,
                "TLS at a peer needs all of --tls-ca, --tls-cert and --tls-key; see `henge tls init`",
            ));
        }
    };
    ServerTls::load(files, address, is_optional).map(Some).map_err(|error| Exit::new(Exit::USAGE, error.to_string()))
}

fn frontend_tls(options: &PeerOptions) -> Result<Option<FrontendTls>, Exit> {
    match (options.frontend_tls_cert.clone(), options.frontend_tls_key.clone()) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => FrontendTls::load(certificate, key, options.tls_optional.unwrap_or_default())
            .map(Some)
            .map_err(|error| Exit::new(Exit::USAGE, error.to_string())),
        _ => Err(Exit::new(Exit::USAGE, "--frontend-tls-cert and --frontend-tls-key need each other")),
    }
}

/// `reloader` is empty until the options have been read.
fn on_signal(signal: &str, reloader: Arc<OnceLock<Mutex<Reloader>>>) {
    if signal != "SIGHUP" || reloader.get().is_none() {
        return tracing::info!("{}", ignored(signal));
    }

    // The files are read on another thread, since their file system may hang.
    let runtime = Handle::current();
    let reload = move || runtime.block_on(async { reloader.wait().lock().await.reload().await });
    if let Err(error) = std::thread::Builder::new().name("henge-reload".into()).spawn(reload) {
        tracing::error!(%error, "SIGHUP: cannot start a thread; nothing was reloaded");
    }
}

/// The items of a list option. Blank ones are dropped: templates produce empty variables and trailing commas.
fn items(list: &Option<Vec<String>>) -> impl Iterator<Item = &str> {
    list.iter().flatten().map(|item| item.trim()).filter(|item| !item.is_empty())
}

/// A validated list of addresses, without duplicates.
fn addresses(flag: &str, list: &Option<Vec<String>>) -> Result<Vec<String>, Exit> {
    let addresses: BTreeSet<&str> = items(list).collect();
    if addresses.len() > limits::MEMBERS_MAX {
        return Err(Exit::new(Exit::USAGE, format!("{flag} takes at most {} addresses", limits::MEMBERS_MAX)));
    }
    addresses.into_iter().map(|address| dial_address(flag, address)).collect()
}

/// The validated `--join`. A founder may share the others' list, but otherwise `--found` would silently start a second cluster.
fn join_addresses(options: &PeerOptions) -> Result<Vec<String>, Exit> {
    let join = addresses("--join", &options.join)?;
    let names_itself = options.advertise.iter().chain(&options.listen).any(|own| join.contains(own));
    if options.found == Some(true) && !join.is_empty() && !names_itself {
        return Err(Exit::new(Exit::USAGE, "--found starts a new cluster and --join enters an existing one; set only one of them"));
    }
    Ok(join)
}

/// The addresses in `--join` and `--seeds`, except this peer's own.
fn other_peers(options: &PeerOptions) -> Result<Vec<String>, Exit> {
    let mut others = [addresses("--join", &options.join)?, addresses("--seeds", &options.seeds)?].concat();
    others.retain(|address| options.advertise.iter().chain(&options.listen).all(|own| own != address));
    Ok(others)
}

fn dial_address(flag: &str, address: &str) -> Result<String, Exit> {
    checked_address(flag, address, check_dial_address)
}

fn checked_address(flag: &str, address: &str, check: fn(&str) -> Result<(), &'static str>) -> Result<String, Exit> {
    check(address).map(|()| address.to_string()).map_err(|reason| {
        Exit::new(Exit::USAGE, format!("invalid {flag} {address:?}: {reason}; use HOST:PORT, for example 10.0.0.1:7401"))
    })
}

/// Signals readiness to the supervisor (systemd's `Type=notify`).
fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!(%error, "cannot send the readiness notification to the supervisor");
    }
}

/// The configured frontends.
fn gateways(options: &PeerOptions, token: Option<Token>) -> Result<Vec<Gateway>, Exit> {
    let insecure = options.insecure.unwrap_or_default();
    let host = |host: &str| host.parse().map_err(|error| Exit::new(Exit::USAGE, format!("invalid --http-allowed-hosts: {error}")));
    let hosts = items(&options.http_allowed_hosts).map(host).collect::<Result<Vec<http::AllowedHost>, Exit>>()?;
    let http = options.http.clone().map(|listen| http::gateway(listen, insecure, token.clone(), hosts));

    let feature = |name: &str| name.parse().map_err(|error| Exit::new(Exit::USAGE, format!("invalid --resp-allow: {error}")));
    let mut allowed = items(&options.resp_allow).map(feature).collect::<Result<Vec<resp::Feature>, Exit>>()?;
    if options.resp_no_scripts != Some(true) {
        allowed.push(resp::Feature::Scripts);
    } else if allowed.contains(&resp::Feature::Scripts) {
        return Err(Exit::new(Exit::USAGE, "--resp-no-scripts contradicts --resp-allow scripts; set only one of them"));
    }
    let linearizable = prefixes(&options.resp_linearizable);
    let quorums = resp::Quorums { r: options.resp_r.unwrap_or_default(), w: options.resp_w.unwrap_or_default() };
    let policy = resp::Policy { allowed, linearizable, quorums, is_serial: false, allowance: allowance(options)? };
    let serial = serial_gateway(options, token.clone())?;
    let discovery = discovery(options, "--resp-advertise", options.resp_advertise.as_ref())?;
    let resp = options.resp.clone().map(|listen| resp::gateway(listen, insecure, token, policy, discovery));

    let domain = |name: &str| name.parse().map_err(|error| Exit::new(Exit::USAGE, format!("invalid --s3-domain: {error}")));
    let domains = items(&options.s3_domain).map(domain).collect::<Result<Vec<s3::Domain>, Exit>>()?;
    let s3 = options.s3.clone().map(|listen| s3::gateway(listen, insecure, domains));
    Ok(http.into_iter().chain(resp).chain(serial).chain(s3).collect())
}

fn allowance(options: &PeerOptions) -> Result<resp::Allowance, Exit> {
    let memory = options.memory.unwrap_or(limits::MEMORY_BYTES_DEFAULT);
    let least = limits::RESP_SCRIPT_MEMORY_DEFAULT as u64;
    if options.script_memory.is_some_and(|bytes| !(least..=memory).contains(&bytes)) {
        let message = format!("--script-memory must be from {} to --memory, which is {}", format_size(least), format_size(memory));
        return Err(Exit::new(Exit::USAGE, message));
    }

    Ok(resp::Allowance {
        time: Duration::from_millis(options.script_time.unwrap_or(limits::RESP_SCRIPT_RUN_MS_DEFAULT)),
        memory_bytes: usize::try_from(options.script_memory.unwrap_or(least)).unwrap_or(usize::MAX),
        ..resp::Allowance::default()
    })
}

fn serial_gateway(options: &PeerOptions, token: Option<Token>) -> Result<Option<Gateway>, Exit> {
    let memory = options.memory.unwrap_or(limits::MEMORY_BYTES_DEFAULT);
    let bytes = options.serial_memory_bytes();
    // The rest is for a snapshot in progress, and for the peer that stores the journal.
    if !(1 << 20..=memory / 2).contains(&bytes) {
        let message = format!("--serial-memory must be from 1MiB to half of --memory, which is {}", format_size(memory));
        return Err(Exit::new(Exit::USAGE, message));
    }

    let insecure = options.insecure.unwrap_or_default();
    let discovery = discovery(options, "--resp-serial-advertise", options.resp_serial_advertise.as_ref())?;
    let peer_bytes = usize::try_from(memory).unwrap_or(usize::MAX);
    let eviction = serial_eviction(options)?;

    // The serial cache would grow into all the memory that the sharded one frees.
    let has_sharded_cache = options.evict.iter().flatten().next().is_some() || items(&options.evict_db).next().is_some();
    let has_two_caches = has_sharded_cache && !eviction.scopes.is_empty();
    let settings = SerialSettings {
        shared_peer_bytes: (options.serial_memory.is_none() && !has_two_caches).then_some(peer_bytes),
        eviction,
        ..SerialSettings::with_memory(usize::try_from(bytes).unwrap_or(usize::MAX))
    };
    let allowance = allowance(options)?;
    Ok(options.resp_serial.clone().map(|listen| resp::serial_gateway(listen, insecure, token, discovery, settings, allowance)))
}

/// `advertise` is the value of `flag`.
fn discovery(options: &PeerOptions, flag: &str, advertise: Option<&String>) -> Result<resp::Discovery, Exit> {
    let advertise = advertise.map(|text| checked_address(flag, text, check_http_address));
    let name = |name: &str| name.parse().map_err(|error| Exit::new(Exit::USAGE, format!("invalid --resp-master-names: {error}")));
    let names = items(&options.resp_master_names).map(name).collect::<Result<_, _>>()?;
    Ok(resp::Discovery { advertise: advertise.transpose()?, names })
}

/// Maps a server error to an exit code. A peer that halts itself exits with 1 so that its supervisor sees a failure; invalid
/// configuration gives 2.
pub(super) fn exit_code(error: &ServeError) -> u8 {
    match error {
        ServeError::Halted { .. } | ServeError::RestartNeeded { .. } | ServeError::Threads { .. } => 1,
        ServeError::Address { .. }
        | ServeError::PlaintextListener { .. }
        | ServeError::NoSecret { .. }
        | ServeError::OpenNativePort
        | ServeError::NoAdvertise { .. } => Exit::USAGE,
        ServeError::PortInUse { .. } | ServeError::Listen { .. } => Exit::UNAVAILABLE,
        ServeError::Store { .. } => Exit::REFUSED,
    }
}

pub(super) fn log_filter(options: &PeerOptions) -> Result<Targets, Exit> {
    let filter = options.log_filter.as_deref().unwrap_or("info");
    filter.parse().map_err(|error| Exit::new(Exit::USAGE, format!("invalid --log-filter {filter:?}: {error}")))
}

/// The peer's name. A default that is too long is shortened; an explicit name is refused.
fn name(options: &PeerOptions, dir: &Path) -> Result<String, Exit> {
    let non_empty = |name: &Option<String>| name.clone().filter(|name| !name.is_empty());
    let mut default = non_empty(&options.default_name).unwrap_or_else(|| dir_name(dir));
    default.truncate(default.floor_char_boundary(limits::MEMBER_NAME_BYTES_MAX));
    label("--name", &non_empty(&options.name).unwrap_or(default), limits::MEMBER_NAME_BYTES_MAX)
}

/// Refuses a name or zone that the member list would reject later.
fn label(flag: &str, text: &str, bytes_max: usize) -> Result<String, Exit> {
    if text.len() > bytes_max || text.contains(char::is_control) {
        return Err(Exit::new(
            Exit::USAGE,
            format!("invalid {flag} {text:?}: use at most {bytes_max} bytes and no control characters"),
        ));
    }
    Ok(text.to_string())
}

/// The last component of the data directory's path.
fn dir_name(dir: &Path) -> String {
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    absolute.file_name().map_or_else(|| "peer".to_string(), |name| name.to_string_lossy().into_owned())
}

fn prefixes(option: &Option<Vec<String>>) -> Vec<Bytes> {
    option.iter().flatten().map(|prefix| prefix.clone().into()).collect()
}

fn cache_prefixes(options: &PeerOptions) -> Result<Vec<Bytes>, Exit> {
    let mut all = prefixes(&options.evict);
    for (database, prefix) in parse_scopes("--evict-db", options.evict_db.as_deref().unwrap_or_default())? {
        all.push(database.key(&prefix));
    }
    Ok(all)
}
