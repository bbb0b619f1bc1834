//! Framing and encoding of the native protocol, specified in spec/. The version is negotiated first, and
//! lengths are checked before allocating.
//!
//! A connection starts with a [`Hello`] in each direction, followed by any credentials. A client then sends
//! requests and receives responses in any order, matched by ID; peers exchange messages. Decoded keys, contexts, values and entries
//! are slices of the receive buffer, and encoding writes directly to the send buffer.
//!
//! Frequent kinds use a custom encoder and decoder (`body_writer`, `body_reader`); the rest use serde (`positional`).

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod authentication;
mod body_reader;
mod body_writer;
mod contents;
mod error;
mod exchange;
pub(crate) mod extension;
mod fence;
mod frame;
mod front_coded;
mod gossip;
mod hello;
mod kind;
mod membership;
mod peer;
mod positional;
mod printable;
mod refused;
mod reply;
mod request;
mod secret;
mod status;

pub use authentication::{
    Authenticate, Authentication, Hellos, decode_authenticate, decode_authenticated, encode_authenticate, encode_authenticated,
};
pub use error::WireError;
pub use extension::access::{
    decode_access_reply, decode_access_request, decode_token_sync, encode_access_reply, encode_access_request, encode_token_sync,
};
pub use extension::addresses::{FrontendAddresses, decode_frontend_addresses, encode_frontend_addresses};
pub use extension::batch::{BatchRecord, OpenBatch, decode_batch};
pub(crate) use extension::changes::{decode_changes_reply, encode_changes_request};
#[cfg(feature = "server")]
pub(crate) use extension::changes::{decode_changes_request, decode_feed, encode_changes_reply};
pub use extension::channels::{decode_channels, encode_channels};
pub use extension::folders::{decode_folders, decode_reverse_list, encode_folders, encode_reverse_list};
pub(crate) use extension::forwarding::{decode_forwarding, encode_forwarding};
pub use extension::fragment::{Reassembly, encode_fragment};
pub use extension::lock::{decode_lock, encode_lock};
pub use extension::partial_fetch::{decode_partial_fetch, encode_partial_fetch};
pub use extension::query::{decode_query_message, encode_query_message};
pub use extension::retired::{decode_retired, encode_retired};
pub(crate) use extension::rounds::{decode_rounds, encode_rounds};
pub use extension::stream::{
    DownloadRequest, StreamReply, StreamRequest, UploadRequest, decode_stream_data, decode_stream_reply, decode_stream_request,
    encode_stream_data, encode_stream_reply, encode_stream_request, take_stream_data_header,
};
pub use extension::transaction::{decode_transaction, decode_transaction_reply, encode_transaction, encode_transaction_reply};
pub use extension::values::{decode_values, encode_values};
pub(crate) use extension::writes::{decode_refusal, decode_writes, encode_refusal, encode_writes};
pub use extension::{
    ExtensionError, ExtensionKind, decode_admin_reply, decode_admin_request, decode_control, encode_admin_reply,
    encode_admin_request, encode_control,
};
pub use extension::{decode_heartbeat, encode_heartbeat};
pub(crate) use extension::{decode_slow, encode_slow};
pub use frame::{Frame, take_frame};
pub(crate) use frame::{HEADER_BYTES, declared_frame_bytes};
pub use hello::{Hello, Identity, Role, Versions, decode_hello, encode_hello};
pub use kind::Kind;
pub use peer::{decode_message, encode_message};
pub(crate) use printable::{escaped, escaped_except, escaped_json, needs_escape, printable};
pub(crate) use refused::PeerTooOld;
pub use refused::{RefusalCode, Refused, decode_refused, encode_refused};
pub use reply::{decode_reply, encode_reply};
pub use request::{decode_request, encode_request};
pub use secret::{SECRET_BYTES_MAX, Secret, SecretError};

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
