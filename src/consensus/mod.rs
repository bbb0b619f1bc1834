//! Paxos among the owners of a partition, which orders its transactions. See `src/consensus/README.md`.
//!
//! Each partition has one [`Register`], which holds the latest [`Batch`] of writes until a majority has applied it. The keys
//! themselves carry no consensus state, so a deleted key leaves nothing behind. Any owner may propose. Accepting a ballot also
//! promises the proposer's next one, so an uncontested proposer prepares only once.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod heads;
mod message;
#[cfg(feature = "server")]
mod proposer;
mod quorum;
#[cfg(feature = "server")]
pub(crate) mod receipts;
mod register;
#[cfg(feature = "server")]
mod tail;
pub(crate) mod ticket;

pub(crate) use heads::Heads;
pub use message::{ConsensusMessage, KeyState, ReadRequest, ReadResponse};
pub(crate) use message::{FailedProposal, PeekRequest, PeekResponse, Proposal, TentativeReply};
#[cfg(feature = "server")]
pub use proposer::{Proposer, Stage};
pub use quorum::Votes;
pub use register::{Batch, Delta, Register};
pub use ticket::Ticket;

use crate::base::msgpack::BodyWriter;
use bytes::BytesMut;

/// The usual size of an encoded register or its receipts, apart from its byte strings.
const FIELDS_BYTES: usize = 160;

/// Encodes a value, usually without growing the buffer. `payload_bytes` is the size of its byte strings.
fn encode(payload_bytes: usize, write: impl FnOnce(&mut BodyWriter<'_>)) -> BytesMut {
    let mut out = BytesMut::with_capacity(payload_bytes + FIELDS_BYTES);
    BodyWriter::write(&mut out, write);
    out
}
