//! Peer configuration. In order of precedence: flags, environment variables, the configuration file, defaults.
//!
//! Each option is declared once, in [`PeerOptions`], with its flag and `HENGE_…` variable. Its key in the file is the flag's name.

use super::global::read_text;
use super::request_flags::{parse_quorum, parse_ttl};
use super::size::{format_size, parse_size};
use super::{Exit, GlobalArgs, cgroup, tilde};
use crate::gateway::json::quorum_text;
use crate::limits;
use crate::message::{Quorum, SyncMode};
use clap::ArgMatches;
use clap::builder::RangedI64ValueParser;
use clap::parser::ValueSource;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};

/// Peer options from one configuration source.
#[derive(clap::Args, Deserialize, Serialize, Clone, PartialEq, Default, Debug)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct PeerOptions {
    /// Data directory; created if missing
    #[arg(long, env = "HENGE_DIR", value_name = "DIR", help_heading = "Storage")]
    pub dir: Option<PathBuf>,
    /// Fallback for --dir, which the configuration file overrides; the shipped container image passes its volume
    #[arg(long, env = "HENGE_DEFAULT_DIR", value_name = "DIR", help_heading = "Storage")]
    pub default_dir: Option<PathBuf>,
    /// Listen address; non-loopback addresses require TLS or --secret-file [default: 127.0.0.1:7401]
    #[arg(long, env = "HENGE_LISTEN", value_name = "HOST:PORT", help_heading = "Network")]
    pub listen: Option<String>,
    /// Address advertised to peers and clients [default: the listen address]
    #[arg(long, env = "HENGE_ADVERTISE", value_name = "HOST:PORT", help_heading = "Network")]
    pub advertise: Option<String>,
    /// Extra addresses to dial while a member is unreachable, for example after all peers have moved
    #[arg(long, env = "HENGE_SEEDS", value_name = "HOST:PORT,...", value_delimiter = ',', help_heading = "Network")]
    pub seeds: Option<Vec<String>>,
    /// Display name [default: the name of the data directory]
    #[arg(long, env = "HENGE_NAME", help_heading = "Membership")]
    pub name: Option<String>,
    /// Fallback for --name; the shipped systemd unit and container image pass the host name
    #[arg(long, env = "HENGE_DEFAULT_NAME", value_name = "NAME", help_heading = "Membership")]
    pub default_name: Option<String>,
    /// Failure zone; peers in one zone are expected to fail together [default: default]
    #[arg(long, env = "HENGE_ZONE", help_heading = "Membership")]
    pub zone: Option<String>,
    /// Share of the data, relative to other peers [default: 1]
    #[arg(long, env = "HENGE_WEIGHT", value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::WEIGHT_MAX)))]
    #[arg(help_heading = "Membership")]
    #[serde(deserialize_with = "deserialize_weight")]
    pub weight: Option<u16>,
    /// Bootstrap a single-peer cluster, unless this peer or one in --join already belongs to a cluster
    #[arg(long, env = "HENGE_FOUND", num_args = 0..=1, default_missing_value = "true", help_heading = "Membership")]
    pub found: Option<bool>,
    /// Join the cluster of any of these peers, unless this peer already belongs to a cluster; retries until it succeeds
    #[arg(long, env = "HENGE_JOIN", value_name = "HOST:PORT,...", value_delimiter = ',', help_heading = "Membership")]
    #[serde(deserialize_with = "deserialize_list")]
    pub join: Option<Vec<String>>,
    /// When to sync the write-ahead log: always, interval:MS, never [default: always]
    #[arg(long, env = "HENGE_SYNC", value_name = "MODE", value_parser = parse_sync, help_heading = "Storage")]
    #[serde(serialize_with = "serialize_sync", deserialize_with = "deserialize_sync")]
    pub sync: Option<SyncMode>,
    /// Memory limit for the whole process, including the key index and value cache, for example 4GiB [default: 1GiB, less under a
    /// cgroup limit]
    #[arg(long, env = "HENGE_MEMORY", value_name = "SIZE", value_parser = parse_memory, help_heading = "Storage")]
    #[serde(serialize_with = "serialize_size", deserialize_with = "deserialize_memory")]
    pub memory: Option<u64>,
    /// Near the limit of memory or disk, delete the sharded keys with this prefix whose TTL ends soonest. Repeatable; "" for all
    /// of database 0
    #[arg(long, env = "HENGE_EVICT", value_name = "PREFIX", help_heading = "Storage")]
    #[serde(deserialize_with = "deserialize_repeated")]
    pub evict: Option<Vec<String>>,
    /// Like --evict, in this database of the sharded port: all of it, or the keys with a prefix. Repeatable
    #[arg(long, env = "HENGE_EVICT_DB", value_name = "NUMBER[:PREFIX]", help_heading = "Storage")]
    #[serde(deserialize_with = "deserialize_repeated")]
    pub evict_db: Option<Vec<String>>,
    /// Data per second that a busy peer fetches for a rebuild, a repair or a ring change [default: 32MiB]
    #[arg(long, env = "HENGE_REPAIR_RATE", value_name = "SIZE", value_parser = parse_repair_rate, help_heading = "Storage")]
    #[serde(serialize_with = "serialize_size", deserialize_with = "deserialize_repair_rate")]
    pub repair_rate: Option<u64>,
    /// Unload a partition's keys from memory after it has been idle this long [default: 600]
    #[arg(long, env = "HENGE_UNLOAD_AFTER", value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(help_heading = "Storage")]
    #[serde(deserialize_with = "deserialize_seconds")]
    pub unload_after: Option<u32>,
    /// How long the data of a replaced large value or an abandoned upload is kept after its last use [default: 2m]
    #[arg(long, env = "HENGE_OBJECT_LEASE", value_name = "DURATION", value_parser = parse_lease, help_heading = "Storage")]
    #[serde(serialize_with = "serialize_lease", deserialize_with = "deserialize_lease")]
    pub object_lease: Option<u64>,
    /// Address of the HTTP listener
    #[arg(long, env = "HENGE_HTTP", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub http: Option<String>,
    /// Address to which other peers redirect HTTP clients [default: --http, with the advertised host for a wildcard]
    #[arg(long, env = "HENGE_HTTP_ADVERTISE", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub http_advertise: Option<String>,
    /// Host names that the HTTP listener accepts besides its own, localhost and IP addresses, such as a proxy's; * accepts any
    #[arg(long, env = "HENGE_HTTP_ALLOWED_HOSTS", value_name = "NAME,...", value_delimiter = ',')]
    #[arg(help_heading = "Frontends")]
    pub http_allowed_hosts: Option<Vec<String>>,
    /// Address of the sharded Redis (RESP) port; an unchanged Redis application should use --resp-serial
    #[arg(long, env = "HENGE_RESP", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub resp: Option<String>,
    /// Address that Redis Sentinel clients are given; needed behind NAT or a port mapping [default: where their connection arrived]
    #[arg(long, env = "HENGE_RESP_ADVERTISE", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub resp_advertise: Option<String>,
    /// Sentinel master names to list besides mymaster, for clients that look theirs up in the list, such as redis-py
    #[arg(long, env = "HENGE_RESP_MASTER_NAMES", value_name = "NAME,...", value_delimiter = ',', help_heading = "Frontends")]
    #[serde(deserialize_with = "deserialize_list")]
    pub resp_master_names: Option<Vec<String>>,
    /// Optional Redis commands to allow: batch-multi (MULTI and MSET across hash tags), flush (FLUSHDB and FLUSHALL)
    #[arg(long, env = "HENGE_RESP_ALLOW", value_name = "FEATURE,...", value_delimiter = ',')]
    #[arg(help_heading = "Frontends")]
    #[serde(deserialize_with = "deserialize_list")]
    pub resp_allow: Option<Vec<String>>,
    /// Refuse Lua scripts at the sharded port; some cache libraries then count without atomicity
    #[arg(long, env = "HENGE_RESP_NO_SCRIPTS", num_args = 0..=1, default_missing_value = "true", help_heading = "Frontends")]
    pub resp_no_scripts: Option<bool>,
    /// Makes Redis commands on keys with this prefix linearizable also under faults; they then need a majority. Repeatable; "" for all
    #[arg(long, env = "HENGE_RESP_LINEARIZABLE", value_name = "PREFIX", help_heading = "Frontends")]
    #[serde(deserialize_with = "deserialize_repeated")]
    pub resp_linearizable: Option<Vec<String>>,
    /// Replicas that a plain Redis read waits for: a number, one, quorum or all [default: quorum]
    #[arg(long, env = "HENGE_RESP_R", value_name = "R", value_parser = parse_quorum, help_heading = "Frontends")]
    #[serde(serialize_with = "serialize_quorum", deserialize_with = "deserialize_quorum")]
    pub resp_r: Option<Quorum>,
    /// Replicas that a plain Redis write waits for; with any but a majority, INCR may repeat a number [default: quorum]
    #[arg(long, env = "HENGE_RESP_W", value_name = "W", value_parser = parse_quorum, help_heading = "Frontends")]
    #[serde(serialize_with = "serialize_quorum", deserialize_with = "deserialize_quorum")]
    pub resp_w: Option<Quorum>,
    /// Address of the serial Redis port, for unchanged Redis applications, job queues and large collections. It runs Lua scripts
    #[arg(long, env = "HENGE_RESP_SERIAL", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub resp_serial: Option<String>,
    /// Like --resp-advertise, for that listener
    #[arg(long, env = "HENGE_RESP_SERIAL_ADVERTISE", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub resp_serial_advertise: Option<String>,
    /// Set aside this part of --memory for the serial databases, and limit them to it; at most half [default: what is free, or
    /// a quarter if both ports have a cache]
    #[arg(long, env = "HENGE_SERIAL_MEMORY", value_name = "SIZE", value_parser = parse_size, help_heading = "Frontends")]
    #[serde(serialize_with = "serialize_size", deserialize_with = "deserialize_size")]
    pub serial_memory: Option<u64>,
    /// Near the memory limit, evict keys of this serial database: in all of it, or those with a prefix. Repeatable
    #[arg(long, env = "HENGE_SERIAL_EVICT", value_name = "DB[:PREFIX]", help_heading = "Frontends")]
    #[serde(deserialize_with = "deserialize_repeated")]
    pub serial_evict: Option<Vec<String>>,
    /// What --serial-evict may evict: volatile-lru (strings with a TTL) or allkeys-lru (all but lists and streams) [default:
    /// volatile-lru]
    #[arg(long, env = "HENGE_MAXMEMORY_POLICY", value_name = "POLICY", help_heading = "Frontends")]
    pub maxmemory_policy: Option<String>,
    /// Processor time after which a Lua script or MULTI block is undone; use the same on all peers [default: 5s]
    #[arg(long, env = "HENGE_SCRIPT_TIME", value_name = "DURATION", value_parser = parse_script_time, help_heading = "Frontends")]
    #[serde(serialize_with = "serialize_lease", deserialize_with = "deserialize_script_time")]
    pub script_time: Option<u64>,
    /// Memory that a script or block may always take; on the serial port it may also take what is free [default: 64MiB]
    #[arg(long, env = "HENGE_SCRIPT_MEMORY", value_name = "SIZE", value_parser = parse_size, help_heading = "Frontends")]
    #[serde(serialize_with = "serialize_size", deserialize_with = "deserialize_size")]
    pub script_memory: Option<u64>,
    /// Address of the S3 listener; its clients need credentials from `henge token create --s3`, or --s3-access-key
    #[arg(long, env = "HENGE_S3", value_name = "HOST:PORT", help_heading = "Frontends")]
    pub s3: Option<String>,
    /// An access key with write rights in all buckets, which needs no token; use the same on all peers
    #[arg(long, env = "HENGE_S3_ACCESS_KEY", value_name = "NAME", help_heading = "Frontends")]
    pub s3_access_key: Option<String>,
    /// The secret key of --s3-access-key; prefer the variable or a file, since other users can see a flag
    #[arg(long, env = "HENGE_S3_SECRET_KEY", hide_env_values = true, value_name = "SECRET", help_heading = "Frontends")]
    pub s3_secret_key: Option<String>,
    /// File containing the secret key of --s3-access-key
    #[arg(long, env = "HENGE_S3_SECRET_KEY_FILE", value_name = "FILE", help_heading = "Frontends")]
    pub s3_secret_key_file: Option<PathBuf>,
    /// Host names of the S3 listener besides its own and localhost; clients may then address a bucket as BUCKET.NAME
    #[arg(long, env = "HENGE_S3_DOMAIN", value_name = "NAME,...", value_delimiter = ',', help_heading = "Frontends")]
    #[serde(deserialize_with = "deserialize_list")]
    pub s3_domain: Option<Vec<String>>,
    /// Time after which an unfinished multipart upload is discarded; use the same on all peers [default: 7d]
    #[arg(long, env = "HENGE_S3_UPLOAD_LIFETIME", value_name = "DURATION", value_parser = parse_lifetime, help_heading = "Frontends")]
    #[serde(serialize_with = "serialize_lease", deserialize_with = "deserialize_lifetime")]
    pub s3_upload_lifetime: Option<u64>,
    /// Threads for HTTP, Redis and S3 clients and for streams; 0 serves them on the peer's own thread [default: two fewer than the
    /// usable cores, at most 4 and one per 256MiB of --memory]
    #[arg(long, env = "HENGE_FRONTEND_THREADS", value_name = "COUNT", value_parser = frontend_threads_parser())]
    #[arg(help_heading = "Frontends")]
    #[serde(deserialize_with = "deserialize_frontend_threads")]
    pub frontend_threads: Option<u8>,
    /// A fixed Redis password and HTTP token, as in --client-token-file; prefer the variable, since other users can see a flag
    #[arg(long, env = "HENGE_CLIENT_TOKEN", hide_env_values = true, value_name = "TOKEN", help_heading = "Frontends")]
    pub client_token: Option<String>,
    /// File containing a token with write rights; HTTP and Redis clients must then present it or one from `henge token create`
    #[arg(long, env = "HENGE_CLIENT_TOKEN_FILE", value_name = "FILE", help_heading = "Frontends")]
    pub client_token_file: Option<PathBuf>,
    /// PEM certificate chain for the HTTP, Redis and S3 listeners, from any CA; they then require TLS [default: --tls-cert]
    #[arg(long, env = "HENGE_FRONTEND_TLS_CERT", value_name = "FILE", help_heading = "Security")]
    pub frontend_tls_cert: Option<PathBuf>,
    /// The PEM private key of --frontend-tls-cert
    #[arg(long, env = "HENGE_FRONTEND_TLS_KEY", value_name = "FILE", help_heading = "Security")]
    pub frontend_tls_key: Option<PathBuf>,
    /// Refuse HTTP and Redis clients that have no token [default: true with TLS, unless it is optional]
    #[arg(long, env = "HENGE_REQUIRE_TOKEN", num_args = 0..=1, default_missing_value = "true", help_heading = "Security")]
    pub require_token: Option<bool>,
    /// Also accept plaintext, and use it with peers that have no TLS; for moving a running cluster to TLS
    #[arg(long, env = "HENGE_TLS_OPTIONAL", num_args = 0..=1, default_missing_value = "true", help_heading = "Security")]
    pub tls_optional: Option<bool>,
    /// The secret that --secret-file replaces; both are accepted until this option is removed
    #[arg(long, env = "HENGE_OLD_SECRET_FILE", value_name = "FILE", help_heading = "Security")]
    pub old_secret_file: Option<PathBuf>,
    /// Allow HTTP, RESP and S3 listeners on non-loopback addresses without TLS and tokens, and tokens without TLS or a secret
    #[arg(long, env = "HENGE_INSECURE", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Frontends")]
    pub insecure: Option<bool>,
    /// Disable hedged reads, to measure their effect
    #[arg(long, env = "HENGE_NO_HEDGE", num_args = 0..=1, default_missing_value = "true", help_heading = "Network")]
    pub no_hedge: Option<bool>,
    /// For experiments: delay all messages from members of other zones by this long, for example 30ms; use the same on all peers
    #[arg(long, env = "HENGE_ZONE_DELAY", value_name = "DURATION", value_parser = parse_zone_delay, help_heading = "Network")]
    #[serde(serialize_with = "serialize_lease", deserialize_with = "deserialize_zone_delay")]
    pub zone_delay: Option<u64>,
    /// Format of the log on stderr [default: text]
    #[arg(long, env = "HENGE_LOG_FORMAT", value_enum, help_heading = "Logging")]
    pub log: Option<LogFormat>,
    /// Fallback for --log, which the configuration file overrides; the shipped systemd unit and container image pass json
    #[arg(long, env = "HENGE_DEFAULT_LOG", value_name = "FORMAT", value_enum, help_heading = "Logging")]
    pub default_log: Option<LogFormat>,
    /// Log level: error, warn, info, debug, or a `tracing` filter [default: info]
    #[arg(long, env = "HENGE_LOG", value_name = "FILTER", help_heading = "Logging")]
    pub log_filter: Option<String>,
    /// Log requests slower than this many milliseconds [default: 1000]
    #[arg(long, env = "HENGE_SLOW_MS", value_name = "MS", help_heading = "Logging")]
    pub slow_ms: Option<u64>,
    /// The configuration file's equivalent of the global `--secret-file` flag.
    #[arg(skip)]
    pub secret_file: Option<PathBuf>,
    /// The configuration file's equivalent of `--tls-ca`.
    #[arg(skip)]
    pub tls_ca: Option<PathBuf>,
    /// The configuration file's equivalent of `--tls-cert`.
    #[arg(skip)]
    pub tls_cert: Option<PathBuf>,
    /// The configuration file's equivalent of `--tls-key`.
    #[arg(skip)]
    pub tls_key: Option<PathBuf>,
}

/// The zone of a peer that has not been given one.
pub(super) const DEFAULT_ZONE: &str = "default";

/// The options whose values are never shown. Each has a twin with the suffix `-file`.
const SECRET_OPTIONS: [&str; 2] = ["client-token", "s3-secret-key"];

/// An option is a path if its name ends in one of these.
const PATH_SUFFIXES: [&str; 5] = ["dir", "-file", "tls-ca", "tls-cert", "tls-key"];

/// The format of the log on stderr.
#[derive(clap::ValueEnum, Deserialize, Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The effective configuration and the source of each value.
#[derive(Clone, PartialEq, Debug)]
pub struct EffectiveOptions {
    /// The merged options. Unset options without a default are `None`.
    pub options: PeerOptions,
    /// The source of each option, sorted by name.
    pub sources: Vec<(String, Source)>,
}

/// The source of an option's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// The command line.
    Flag,
    /// A `HENGE_…` environment variable.
    Environment,
    /// The configuration file.
    File,
    /// The built-in default.
    Default,
}

impl PeerOptions {
    fn defaults() -> PeerOptions {
        PeerOptions {
            listen: Some("127.0.0.1:7401".to_string()),
            zone: Some(DEFAULT_ZONE.to_string()),
            weight: Some(1),
            found: Some(false),
            sync: Some(SyncMode::Always),
            memory: Some(cgroup::default_memory(cgroup::memory_limit(), 1)),
            repair_rate: Some(limits::PULL_BYTES_PER_SECOND),
            unload_after: Some((limits::UNLOAD_AFTER_MS / 1_000) as u32),
            object_lease: Some(limits::OBJECT_LEASE_MS),
            resp_no_scripts: Some(false),
            resp_r: Some(Quorum::Default),
            resp_w: Some(Quorum::Default),
            s3_upload_lifetime: Some(limits::UPLOAD_LIFETIME_MS),
            tls_optional: Some(false),
            insecure: Some(false),
            no_hedge: Some(false),
            log: Some(LogFormat::Text),
            log_filter: Some("info".to_string()),
            slow_ms: Some(limits::SLOW_REQUEST_MS_DEFAULT),
            ..PeerOptions::default()
        }
    }

    /// Parses a configuration file. Exit code 2 if it is unreadable or has an unknown option or invalid value.
    pub fn from_file(file: &Path) -> Result<PeerOptions, Exit> {
        let invalid = |reason: String| Exit::new(Exit::USAGE, format!("configuration file {}: {reason}", file.display()));
        let text = read_text(file).map_err(|error| invalid(format!("read failed: {error}")))?;

        // The parser's own rendering takes several lines, and an error message has one.
        let options: PeerOptions = toml::from_str(&text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let index = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
            let line = text.lines().nth(index).unwrap_or_default().trim();
            // A misspelled name must not reveal its secret either.
            let normalized = line.to_lowercase().replace('_', "-");
            if let Some(name) = SECRET_OPTIONS.iter().find(|name| normalized.contains(name.trim_start_matches("s3-"))) {
                // The parser's message can quote the value too.
                return invalid(format!("line {}: expected {name} or {name}-file, once, with a quoted value", index + 1));
            }
            invalid(format!("line {} ({line}): {}", index + 1, error.message().trim_end()))
        })?;

        for (name, value) in options.map()? {
            if let Some(path) = value.as_str().filter(|_| PATH_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))) {
                tilde::check(Path::new(path)).map_err(|reason| invalid(format!("{name}: {reason}")))?;
            }
        }
        Ok(options)
    }

    /// The number of options that are set.
    pub fn count(&self) -> Result<usize, Exit> {
        Ok(self.map()?.values().filter(|value| !value.is_null()).count())
    }

    /// The names of the options that have another value in `other`.
    pub(super) fn differences(&self, other: &PeerOptions) -> Result<Vec<String>, Exit> {
        let other = other.map()?;
        Ok(self.map()?.into_iter().filter(|(name, value)| other[name] != *value).map(|(name, _)| name).collect())
    }

    /// The limit of the serial databases while they do not share the peer's memory.
    pub(super) fn serial_memory_bytes(&self) -> u64 {
        self.serial_memory.unwrap_or(self.memory.unwrap_or(limits::MEMORY_BYTES_DEFAULT) / 4)
    }

    /// All options by name; unset ones are null.
    fn map(&self) -> Result<Map<String, Value>, Exit> {
        match serde_json::to_value(self) {
            Ok(Value::Object(map)) => Ok(map),
            Ok(other) => unreachable!("options must serialize to an object, got {other}"),
            Err(error) => Err(Exit::new(Exit::USAGE, format!("invalid option: {error}; use UTF-8 paths"))),
        }
    }
}

impl EffectiveOptions {
    /// Merges flags and environment variables over the file, and the file over the defaults. `matches` must belong to the
    /// subcommand that produced `options`.
    pub fn resolve(
        options: PeerOptions,
        global: &GlobalArgs,
        matches: &ArgMatches,
        file: Option<&Path>,
    ) -> Result<EffectiveOptions, Exit> {
        let GlobalArgs { secret_file, tls_ca, tls_cert, tls_key, .. } = global.clone();
        let is_from_environment = |name: &str| matches.value_source(name) == Some(ValueSource::EnvVariable);
        let mut from_args = PeerOptions { secret_file, tls_ca, tls_cert, tls_key, ..options };
        // Compose expands an unset variable to the empty prefix, which would make a cache of all locks and sessions.
        from_args.evict.take_if(|prefixes| *prefixes == [""] && is_from_environment("evict"));

        let from_file = file.map_or_else(|| Ok(PeerOptions::default()), PeerOptions::from_file)?;
        EffectiveOptions::overlay(&from_args, &from_file, is_from_environment)
    }

    fn overlay(
        from_args: &PeerOptions,
        from_file: &PeerOptions,
        is_from_environment: impl Fn(&str) -> bool,
    ) -> Result<EffectiveOptions, Exit> {
        let defaults = PeerOptions::defaults();
        let dir = from_args.default_dir.clone().or_else(|| from_file.default_dir.clone());
        let log = from_args.default_log.or(from_file.default_log).or(defaults.log);
        let mut merged = PeerOptions { dir, log, ..defaults }.map()?;
        let from_args = from_args.map()?;
        let from_file = from_file.map()?;

        let mut sources = Vec::new();
        for (name, value) in &mut merged {
            let from_args = &from_args[name];
            let from_file = &from_file[name];
            let source = match (from_args, from_file) {
                (Value::Null, Value::Null) => Source::Default,
                (Value::Null, _) => Source::File,
                _ if is_from_environment(&name.replace('-', "_")) => Source::Environment,
                _ => Source::Flag,
            };
            match source {
                Source::Default => {}
                Source::File => *value = from_file.clone(),
                Source::Flag | Source::Environment => *value = from_args.clone(),
            }
            sources.push((name.clone(), source));
        }

        let options = serde_json::from_value(Value::Object(merged)).expect("options round-trip through JSON");
        Ok(EffectiveOptions { options, sources })
    }

    /// The name, value (if set) and source of each option.
    pub fn rows(&self) -> Result<Vec<(String, Option<String>, Source)>, Exit> {
        let map = self.options.map()?;
        let render = |name: &str| match &map[name] {
            Value::Null => None,
            _ if SECRET_OPTIONS.contains(&name) => Some("(not shown)".to_string()),
            Value::String(text) => Some(text.clone()),
            Value::Array(items) => Some(items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")),
            other => Some(other.to_string()),
        };
        Ok(self.sources.iter().map(|(name, source)| (name.clone(), render(name), *source)).collect())
    }
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Source::Flag => "flag",
            Source::Environment => "environment",
            Source::File => "file",
            Source::Default => "default",
        })
    }
}

/// Defines the deserializers of options that a file gives as the same text as their flags.
macro_rules! deserialize_text {
    ($($name:ident: $type:ty = $parse:ident;)*) => {$(
        fn $name<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<$type>, D::Error> {
            Option::<String>::deserialize(deserializer)?.map(|text| $parse(&text).map_err(D::Error::custom)).transpose()
        }
    )*};
}

deserialize_text! {
    deserialize_sync: SyncMode = parse_sync;
    deserialize_size: u64 = parse_size;
    deserialize_memory: u64 = parse_memory;
    deserialize_repair_rate: u64 = parse_repair_rate;
    deserialize_lease: u64 = parse_lease;
    deserialize_lifetime: u64 = parse_lifetime;
    deserialize_script_time: u64 = parse_script_time;
    deserialize_zone_delay: u64 = parse_zone_delay;
}

/// Parses `always`, `interval:MS` or `never`.
pub fn parse_sync(text: &str) -> Result<SyncMode, String> {
    match text.split_once(':') {
        None if text == "always" => Ok(SyncMode::Always),
        None if text == "never" => Ok(SyncMode::Never),
        Some(("interval", ms)) => match ms.parse() {
            Ok(ms @ 1..=limits::SYNC_INTERVAL_MS_MAX) => Ok(SyncMode::Interval(ms)),
            _ => Err(format!("expected an interval of 1 to {} milliseconds", limits::SYNC_INTERVAL_MS_MAX)),
        },
        _ => Err("expected one of: always, interval:MS (for example interval:1000), never".to_string()),
    }
}

/// The inverse of [`parse_sync`].
pub fn format_sync(sync: SyncMode) -> String {
    crate::gateway::json::sync_text(sync)
}

fn serialize_sync<S: serde::Serializer>(sync: &Option<SyncMode>, serializer: S) -> Result<S::Ok, S::Error> {
    sync.map(format_sync).serialize(serializer)
}

fn serialize_quorum<S: serde::Serializer>(quorum: &Option<Quorum>, serializer: S) -> Result<S::Ok, S::Error> {
    quorum.map(quorum_text).serialize(serializer)
}

/// Takes a number with or without quotes.
fn deserialize_quorum<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Quorum>, D::Error> {
    let parse = |value: Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), String::from);
        parse_quorum(&text).map_err(|reason| D::Error::custom(format!("invalid quorum {value}: {reason}")))
    };
    Option::<Value>::deserialize(deserializer)?.map(parse).transpose()
}

/// Parses a memory limit into bytes. Rejects sizes below `limits::MEMORY_BYTES_MIN`.
pub fn parse_memory(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text)?;
    match bytes < limits::MEMORY_BYTES_MIN {
        true => Err(format!("a peer needs at least {}", format_size(limits::MEMORY_BYTES_MIN))),
        false => Ok(bytes),
    }
}

fn serialize_size<S: serde::Serializer>(bytes: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    bytes.map(format_size).serialize(serializer)
}

fn parse_repair_rate(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text.strip_suffix("/s").unwrap_or(text))?;
    if bytes < limits::PULL_BYTES_PER_SECOND_MIN {
        return Err(format!("the rate must be at least {}", format_size(limits::PULL_BYTES_PER_SECOND_MIN)));
    }
    Ok(bytes)
}

fn deserialize_list<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Option::<List>::deserialize(deserializer)?.map(|list| match list {
        List::Text(text) => text.split(',').map(String::from).collect(),
        List::Items(list) => list,
    }))
}

/// Like `deserialize_list`, for items that may contain commas.
fn deserialize_repeated<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Option::<List>::deserialize(deserializer)?.map(|list| match list {
        List::Text(text) => vec![text],
        List::Items(list) => list,
    }))
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a list of strings")]
enum List {
    Text(String),
    Items(Vec<String>),
}

/// Parses `--object-lease` into milliseconds.
pub(super) fn parse_lease(text: &str) -> Result<u64, String> {
    let lease_ms = parse_ttl(text).ok().filter(|ms| (limits::OBJECT_LEASE_MS_MIN..=limits::OBJECT_LEASE_MS_MAX).contains(ms));
    lease_ms.ok_or_else(|| "expected a duration from 1s to 1d, such as 2m (units: ms, s, m, h, d)".to_string())
}

fn parse_lifetime(text: &str) -> Result<u64, String> {
    let lifetime_ms = parse_ttl(text).ok().filter(|ms| (limits::OBJECT_LEASE_MS_MIN..=limits::UPLOAD_LIFETIME_MS_MAX).contains(ms));
    lifetime_ms.ok_or_else(|| "expected a duration from 1s to 90d, such as 12h (units: ms, s, m, h, d)".to_string())
}

/// Parses `--script-time` into milliseconds.
pub(super) fn parse_script_time(text: &str) -> Result<u64, String> {
    let time_ms = parse_ttl(text).ok().filter(|ms| (100..=600_000).contains(ms));
    time_ms.ok_or_else(|| "expected a duration from 100ms to 10m, such as 20s".to_string())
}

/// Parses `--zone-delay` into milliseconds.
pub(super) fn parse_zone_delay(text: &str) -> Result<u64, String> {
    let delay_ms = if matches!(text, "0" | "0ms" | "0s") { Some(0) } else { parse_ttl(text).ok() };
    delay_ms.filter(|ms| *ms <= limits::ZONE_DELAY_MS_MAX).ok_or_else(|| {
        format!(
            "expected a one-way delay from 0ms to {}ms, such as 30ms; peers avoid a member whose round trip reaches {} ms",
            limits::ZONE_DELAY_MS_MAX,
            limits::SILENCE_MS
        )
    })
}

pub(super) fn format_lease(ms: u64) -> String {
    if ms.is_multiple_of(1_000) { format!("{}s", ms / 1_000) } else { format!("{ms}ms") }
}

fn serialize_lease<S: serde::Serializer>(lease_ms: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    lease_ms.map(format_lease).serialize(serializer)
}

fn deserialize_weight<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    match Option::<u16>::deserialize(deserializer)? {
        Some(weight) if !(1..=limits::WEIGHT_MAX).contains(&weight) => {
            Err(D::Error::custom(format!("invalid weight {weight}: expected a number from 1 to {}", limits::WEIGHT_MAX)))
        }
        weight => Ok(weight),
    }
}

pub(super) fn frontend_threads_parser() -> RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(0..=i64::from(limits::FRONTEND_THREADS_MAX))
}

fn deserialize_frontend_threads<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u8>, D::Error> {
    let check = |count: i64| {
        let message = || format!("invalid frontend-threads {count}: expected a number from 0 to {}", limits::FRONTEND_THREADS_MAX);
        u8::try_from(count).ok().filter(|count| *count <= limits::FRONTEND_THREADS_MAX).ok_or_else(|| D::Error::custom(message()))
    };
    Option::<i64>::deserialize(deserializer)?.map(check).transpose()
}

fn deserialize_seconds<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    match Option::<u32>::deserialize(deserializer)? {
        Some(0) => Err(D::Error::custom("unload-after must be at least 1 second")),
        seconds => Ok(seconds),
    }
}

#[cfg(test)]
mod tests;
