//! The I/O driver: listeners, peer links, disk threads and the event loop that runs the peer.
//!
//! One thread owns the peer, its links and its native clients. Each socket has a reader task that parses frames in place and queues
//! them for the peer. The first reader wakes a flusher task, which runs after all runnable readers: it runs the batch through the
//! peer, submits one WAL write and writes once to each connection. Batches thus form naturally under load, and a lone request is
//! not delayed. Disk jobs, streams and the other frontends have other threads.

mod access;
mod address;
mod backlog;
mod browser;
mod clients;
mod clock;
mod completions;
mod config;
mod connection;
pub(crate) mod data_dir;
pub(crate) mod deliveries;
pub mod disk;
mod driver;
mod fd_limit;
pub mod file_disk;
pub(crate) mod file_sync;
mod followers;
mod frontends;
mod handshake;
mod imports;
mod last_backup;
mod ledger;
mod legacy;
mod lifecycle;
mod link_input;
mod links;
mod listener;
mod local_client;
mod mailboxes;
mod memory_guard;
mod metrics;
mod monitor;
pub(crate) mod names;
mod objects;
mod ops_backend;
mod port;
mod preflight;
mod reader;
mod readiness;
pub(crate) mod refusal;
mod requester;
mod resident;
mod round_trip;
pub(crate) mod run;
mod seeds;
mod snapshots;
mod stream_input;
mod streams;
mod succession;
mod survey;
mod task;
mod workers;

pub use crate::transport::{FrontendTls, ServerTls, TlsFiles, linger};
pub(crate) use access::{AuthenticationError, Identity, Principal, S3Credentials};
pub use address::{check_dial_address, check_http_address};
pub(crate) use backlog::Backlog;
pub(crate) use browser::Browser;
pub(crate) use config::SERIAL_MEMORY_OPTION;
pub use config::ServeError;
#[cfg(feature = "cli")]
pub(crate) use config::Tuning;
pub(crate) use config::{Config, Replacement};
pub(crate) use driver::ClientRouting;
pub(crate) use ledger::{Charge, Class, Ledger, NoRoom};
pub(crate) use local_client::SERIAL_FRONTEND;
pub use local_client::{ConnectionGuard, Gateway, LocalClient, Serve, Usage};
pub(crate) use mailboxes::{Dropped, Subscriber};
pub(crate) use monitor::{Caller, KeyList, Monitor, SLOW_LOG_ENTRIES_MAX, UNAUTHENTICATED};
pub(crate) use objects::{DOWNLOAD_IDLE_TIMEOUT, FRONTEND_BYTES, PeerBackend};
pub use objects::{DownloadWatch, ObjectStream, Objects, Source, Stored, UploadError, limit_unsent};
pub(crate) use port::ReadGate;
pub(crate) use preflight::check;
pub use reader::{READ_BYTES_MIN, next_read_bytes};
pub(crate) use readiness::{Ability, Obstacle, Readiness};
pub(crate) use requester::{on_behalf_of, spawn_for_requester};
#[cfg(feature = "cli")]
pub(crate) use resident::disable_huge_pages;
pub(crate) use run::serve;
pub(crate) use succession::MasterScope;
pub(crate) use survey::Survey;
pub(crate) use task::spawn_boxed;
pub(crate) use workers::{Assignment, Worker, available_cores, default_frontend_threads};
