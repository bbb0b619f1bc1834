//! The shapes of the types that commit 28a9865 added or extended, and of those that configure or drive an embedded peer. Do not
//! adapt them to a change in the library.

use henge::auth::{AccessReply, AccessRequest, Action, S3Secret, SecurityReport, Token, TokenRecord, Validity};
use henge::client::{Connector, TlsError};
use henge::gateway::http::{self, AllowedHost, Options as HttpOptions};
use henge::gateway::resp::{self, Feature, Options as RespOptions};
use henge::membership::{AdminReply, AdminRequest, Command, RingConfig, Snapshot, Transition};
use henge::message::{InternalKey, ObjectId, SyncMode};
use henge::object::Settings;
use henge::peer::{Input, Now, Origin, Output, Peer, PeerConfig};
use henge::ring::{Change, Founder, MemberId};
use henge::server::{
    Config, FrontendTls, Gateway, LocalClient, Replacement, Serve, ServeError, ServeOptions, ServerTls, Stored, TlsFiles,
    UploadError,
};
use henge::vclock::Generation;
use henge::wire::{ExtensionKind, Secret};
use std::fmt::Debug;
use std::path::PathBuf;
use std::time::Duration;

structs! {
    Config {
        dir: PathBuf, listen: String, advertise: Option<String>, name: String, zone: String, weight: u16, secret: Option<Secret>,
        found: bool, quarantine: bool, replace: Option<Replacement>, sync: SyncMode, hedges: bool, slow_request: Duration,
        memory_bytes: usize, unload_after: Duration, stop_at_eof: bool
    }
    Replacement { member: MemberId, last: Generation, changes: Vec<Change> }
    TlsFiles { ca: PathBuf, certificate: PathBuf, key: PathBuf }
    Gateway { name: &'static str, listen: String, insecure: bool, serve: Serve }
    HttpOptions { token: Option<Token> }
    RespOptions { token: Option<Token> }
    PeerConfig { name: String, address: String, zone: String, weight: u16, hedges: bool }
    Now { monotonic_ms: u64, wall_ms: u64 }
    Origin { client: u64, request: u64 }
}

const _: fn(ServeError) = |error| match error {
    ServeError::Address { listen: _, reason: _ }
    | ServeError::PortInUse { listen: _ }
    | ServeError::Listen { listen: _, reason: _ }
    | ServeError::NoSecret { listen: _ }
    | ServeError::PlainDoor { door: _, listen: _ }
    | ServeError::NoAdvertise { listen: _ }
    | ServeError::Store { reason: _ }
    | ServeError::Threads { reason: _ }
    | ServeError::StartAnew { reason: _ }
    | ServeError::Halted { reason: _ } => {}
};

const _: fn(Result<Stored, UploadError>) = |upload| match upload {
    Ok(Stored::Small(_, _) | Stored::Object(_) | Stored::ConditionFailed(_)) => {}
    Err(UploadError::Source(_) | UploadError::Stalled | UploadError::Failed(_)) => {}
};

const _: fn(Input) = |input| match input {
    Input::LinkUp { member: _, actor: _, start: _ }
    | Input::LinkDown { member: _ }
    | Input::Message { from: _, start: _, message: _ }
    | Input::Request { from: _, request: _ }
    | Input::Disk(_)
    | Input::Wake => {}
};

const _: fn(Output) = |output| match output {
    Output::Send { to: _, message: _, after: _ }
    | Output::Reply { to: _, reply: _, after: _ }
    | Output::Disk(_)
    | Output::Refused { reason: _ }
    | Output::HangUp
    | Output::Members
    | Output::StartAnew { reason: _ }
    | Output::Halt { reason: _ } => {}
};

open_structs! {
    ServeOptions {
        seeds: Vec<String>, object_lease: Option<Duration>, http_advertise: Option<String>, tls: Option<ServerTls>,
        frontend_tls: Option<FrontendTls>, old_secret: Option<Secret>, require_token: Option<bool>, client_token: Option<Token>,
        frontend_threads: Option<u8>
    }
    Settings { chunk_bytes: u32, stripe_chunks: u32, window: usize, lease_ms: u64, upload_lifetime_ms: u64 }
    Connector { zone: Option<String> }
    SecurityReport { frontend_certificate: Option<Validity> }
    RingConfig { replicas: Option<u8> }
    Transition { replicas: Option<u8> }
}

open_enums! {
    AccessRequest { CreateWithSecret(TokenRecord, S3Secret), ListWithSecrets }
    AccessReply { Names(Vec<String>) }
    AdminRequest { RoundTrips }
    AdminReply { RoundTrips(Vec<(MemberId, u64)>) }
    Command { Replicate(Vec<Founder>, u8) }
    ExtensionKind { Lock, Heartbeat, Fragment, Batch, Values }
    Feature { BatchMulti, Flush, Scripts }
    InternalKey { Table(ObjectId, u8) }
}

const _: Action<'static> = Action::Locate(b"bucket/");
const _: fn(String, bool, HttpOptions) -> Gateway = http::gateway;
const _: fn(String, bool, RespOptions) -> Gateway = resp::gateway;
const _: fn(&mut ServeOptions, Snapshot) = ServeOptions::replace_in;
const _: fn(TlsFiles, &str, bool) -> Result<ServerTls, TlsError> = ServerTls::load;
const _: fn(PathBuf, PathBuf, bool) -> Result<FrontendTls, TlsError> = henge::transport::FrontendTls::load;
const _: fn(&mut Peer, Now, Input, &mut Vec<Output>) = Peer::step;
const _: fn(&mut Peer, MemberId, u16) = Peer::set_link_protocol;
const _: u64 = henge::limits::TLS_FILE_POLL_MS;

traits! {
    [Clone + Send + Sync + 'static] Config, Replacement, LocalClient;
    [Clone + Debug + Send + Sync + 'static] ServeOptions, FrontendTls, ServerTls, HttpOptions, RespOptions;
    [Clone + Debug + std::str::FromStr] AllowedHost, Feature;
    [std::error::Error + Send + Sync + 'static] ServeError, UploadError;
    [Copy + Eq + Debug + serde::Serialize + serde::de::DeserializeOwned] S3Secret;
}
