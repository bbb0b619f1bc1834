//! Server configuration and errors.

use super::S3Credentials;
use super::resident::CollectFreePages;
use super::workers::{available_cores, default_frontend_threads};
use crate::auth::Token;
use crate::limits::{FRONTEND_THREADS_MAX, OBJECT_LEASE_MS, OBJECT_LEASE_MS_MAX, OBJECT_LEASE_MS_MIN};
use crate::membership::{SharedOptions, Snapshot};
use crate::message::SyncMode;
use crate::object::Settings;
use crate::peer::EvictionPolicy;
use crate::ring::MemberId;
use crate::transport::{FrontendTls, ServerTls};
use crate::vclock::Generation;
use crate::wire::Secret;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// The shared option that a peer reports only while its serial databases have a fixed limit.
pub(crate) const SERIAL_MEMORY_OPTION: &str = "serial-memory";

/// Server configuration.
#[derive(Clone, Default)]
pub(crate) struct Config {
    /// The data directory; created if missing.
    pub dir: PathBuf,
    /// Listen address, as `HOST:PORT`. Port 0 selects a free port.
    pub listen: String,
    /// Address advertised to peers and clients, as `HOST:PORT`. Defaults to the listen address.
    pub advertise: Option<String>,
    /// Human-readable name of the peer.
    pub name: String,
    /// The peer's failure zone.
    pub zone: String,
    /// The peer's relative share of the data: 1 to `limits::WEIGHT_MAX`.
    pub weight: u16,
    /// Shared secret that authenticates peers and clients. Off loopback, it or TLS is required.
    pub secret: Option<Secret>,
    /// Bootstraps a single-member cluster, unless the peer is already in a cluster.
    pub found: bool,
    /// Moves aside a log that is corrupt or that other peers have refused, and continues with the readable data.
    pub quarantine: bool,
    /// Initialises an empty data directory to replace a member that lost its own.
    pub replace: Option<Replacement>,
    /// When the write-ahead log is synced.
    pub sync: SyncMode,
    /// Hedges slow reads to one extra replica, and queries slow replicas last.
    pub hedges: bool,
    /// Requests slower than this are logged.
    pub slow_request: Duration,
    /// Memory limit of the whole process, in bytes.
    pub memory_bytes: usize,
    /// Idle time after which a partition's index is unloaded from memory.
    pub unload_after: Duration,
    /// Shuts down gracefully when standard input closes, so that the peer exits with its parent process.
    pub stop_at_eof: bool,
    /// Extra `HOST:PORT` addresses to dial while a member is unreachable at its known addresses. May include this peer's own.
    pub seeds: Vec<String>,
    /// How long the chunks of a replaced object or abandoned upload outlive their last use. Defaults to `limits::OBJECT_LEASE_MS`,
    /// and is clamped to `limits::OBJECT_LEASE_MS_MIN..=limits::OBJECT_LEASE_MS_MAX`.
    pub object_lease: Option<Duration>,
    /// The time within which an S3 multipart upload must be completed, in milliseconds.
    pub upload_lifetime_ms: Option<u64>,
    /// The `HOST:PORT` to which other peers redirect HTTP clients. By default it is derived from the HTTP listener.
    pub http_advertise: Option<String>,
    /// Encrypts links and the native, HTTP and RESP listeners. Peers then need a certificate, and native clients a token, the
    /// secret or a certificate. The files are reloaded when they change.
    pub tls: Option<ServerTls>,
    /// Encrypts the HTTP and RESP listeners with a certificate of their own, with or without [`Config::tls`].
    pub frontend_tls: Option<FrontendTls>,
    /// The secret that [`Config::secret`] replaces. Both are accepted and offered.
    pub old_secret: Option<Secret>,
    /// Whether HTTP and RESP clients need a token. By default they do if they need TLS, or their frontend has a token of its own.
    pub require_token: Option<bool>,
    /// A token with write rights that native clients may present.
    pub client_token: Option<Token>,
    /// Credentials with write rights that S3 clients may sign with.
    pub s3_credentials: Option<S3Credentials>,
    /// Threads for the HTTP and Redis frontends and for streams, at most 16. With 0 they run on the peer's own thread. The
    /// default is two fewer than the cores that the process may use, up to 4 and to one per 256 MiB of memory.
    pub frontend_threads: Option<u8>,
    /// The bytes per second that a busy peer pulls from others.
    pub repair_rate: Option<NonZeroU64>,
    /// Receives the settings that change while the peer runs.
    pub tuning: Option<watch::Receiver<Option<Tuning>>>,
    /// The options that must be equal at all peers, as `henge status` compares them.
    pub shared_options: SharedOptions,
    /// The keys that may be evicted when memory is short.
    pub eviction: EvictionPolicy,
    /// For experiments: how long the frames on links from other zones are held back.
    pub zone_delay: Option<Duration>,
    /// Present if the process runs nothing but this peer. Only then is its resident size a reason to refuse writes.
    pub collect_free_pages: Option<CollectFreePages>,
    /// Receives the advertised address before `ready` is called. With port 0 it is not known in advance.
    pub advertised: Arc<OnceLock<String>>,
}

/// New values of [`Config::slow_request`] and [`Config::repair_rate`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    pub slow_request: Duration,
    pub repair_rate: Option<NonZeroU64>,
}

impl Config {
    pub(super) fn requires_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(ServerTls::is_required)
    }

    /// True if the native port serves a client without credentials, with all rights.
    pub(super) fn is_native_port_open(&self) -> bool {
        self.secret.is_none() && !self.requires_tls()
    }

    pub(super) fn frontends_require_tls(&self) -> bool {
        self.frontend_tls.as_ref().map_or(self.requires_tls(), FrontendTls::is_required)
    }

    pub(super) fn requires_token(&self) -> bool {
        self.client_token.is_some() || self.require_token.unwrap_or(self.frontends_require_tls())
    }

    pub(super) fn frontend_threads(&self) -> u8 {
        let chosen = self.frontend_threads.map(|count| count.min(FRONTEND_THREADS_MAX));
        chosen.unwrap_or_else(|| default_frontend_threads(available_cores(), self.memory_bytes as u64))
    }

    pub(super) fn object_settings(&self) -> Settings {
        let clamped = |lease: Duration| lease.as_millis().clamp(OBJECT_LEASE_MS_MIN.into(), OBJECT_LEASE_MS_MAX.into()) as u64;
        let upload_lifetime_ms = self.upload_lifetime_ms.unwrap_or(crate::limits::UPLOAD_LIFETIME_MS);
        Settings { lease_ms: self.object_lease.map_or(OBJECT_LEASE_MS, clamped), upload_lifetime_ms, ..Settings::default() }
    }
}

/// The member that a new data directory replaces.
#[derive(Clone)]
pub(crate) struct Replacement {
    /// The member.
    pub member: MemberId,
    /// The replaced member's latest generation, according to a running peer.
    pub last: Generation,
    /// The membership according to a running peer, including the cluster's signing key.
    pub snapshot: Snapshot,
}

/// Why a server failed to start or stopped without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The listen address cannot be parsed or resolved.
    #[error("cannot listen on {listen}: {reason}; give it as HOST:PORT, for example 127.0.0.1:7401")]
    Address {
        /// The address as given.
        listen: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The port is already in use.
    #[error("the port of {listen} is in use by another process; stop that process, or choose another --listen")]
    PortInUse {
        /// The listen address.
        listen: SocketAddr,
    },
    /// The address cannot be bound.
    #[error("cannot listen on {listen}: {reason}; choose another --listen")]
    Listen {
        /// The listen address.
        listen: SocketAddr,
        /// The cause, usually an operating system error.
        reason: String,
    },
    /// The listen address is not loopback, and neither a secret nor TLS is required.
    #[error(
        "{listen} is reachable from other machines, so it needs TLS (see `henge tls init`) or a --secret-file with the same secret \
         for every peer (make one with: head -c 32 /dev/urandom | base64 > henge.secret); or listen on 127.0.0.1"
    )]
    NoSecret {
        /// The listen address.
        listen: SocketAddr,
    },
    /// The frontends need a token, but anyone could create one at the native port.
    #[error(
        "the frontends would need a token, but any user of this machine could create an admin token at the native port; protect \
         that with TLS (see `henge tls init`) or a --secret-file. --insecure allows it, and also plaintext frontends off loopback"
    )]
    OpenNativePort,
    /// A frontend without TLS or without tokens would listen on a non-loopback address without `--insecure`.
    #[error(
        "the --{frontend} listener at {listen} would be reachable from other machines without encryption or without tokens; set up both \
         (docs/operate/security.md), listen on 127.0.0.1 behind a TLS proxy, or pass --insecure"
    )]
    PlaintextListener {
        /// The frontend's name.
        frontend: &'static str,
        /// The frontend's listen address.
        listen: SocketAddr,
    },
    /// The listen address is a wildcard, so an advertised address is required.
    #[error("other peers cannot connect to {listen}; set this peer's address with --advertise HOST:PORT")]
    NoAdvertise {
        /// The listen address.
        listen: SocketAddr,
    },
    /// The data directory is unusable or its contents are unreadable.
    #[error("{reason}")]
    Store {
        /// The directory, the problem and the remedy.
        reason: String,
    },
    /// A disk or frontend thread could not be spawned.
    #[error("cannot spawn a thread: {reason}")]
    Threads {
        /// The operating system error.
        reason: String,
    },
    /// The peer stopped itself and should be restarted immediately in a new process, which recovers the lost data.
    #[error("{reason}: start the peer again")]
    RestartNeeded {
        /// Description of the loss.
        reason: String,
    },
    /// The peer stopped itself because continuing would put data at risk.
    #[error("stopped: {reason}")]
    Halted {
        /// The cause and the remedy.
        reason: String,
    },
}
