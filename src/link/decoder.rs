//! Turns the frames that arrive on a link into messages.

use crate::peer_message::PeerMessage;
use crate::wire::{self, ExtensionError, ExtensionKind, Frame, Reassembly, WireError};

/// The receiving end of one link. Pass each frame to [`Decoder::reassemble`], and the result to [`Decoder::decode`].
#[derive(Default, Debug)]
pub struct Decoder {
    reassembly: Reassembly,
}

/// The contents of a frame.
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation per frame")]
pub enum Decoded<I> {
    /// The only message of the frame.
    Message(PeerMessage),
    /// An iterator that decodes the messages of a Batch frame in order. After an error, the link must be closed.
    Batch(I),
}

/// Why a frame cannot be decoded. The link must be closed.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The frame is malformed, or no link carries its kind.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The body of an extension frame is malformed or too large.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
}

impl Decoder {
    /// Returns the frame that a fragment completes, if any. Other frames pass unchanged.
    ///
    /// # Errors
    /// If the fragments are not exactly one frame of a permitted size. The caller must close the link.
    #[inline]
    pub fn reassemble(&mut self, frame: Frame) -> Result<Option<Frame>, WireError> {
        if frame.kind() == ExtensionKind::Fragment as u8 { self.reassembly.push(&frame) } else { Ok(Some(frame)) }
    }

    /// Decodes a whole frame.
    ///
    /// # Errors
    /// If the frame is malformed, or holds no message between members.
    #[inline]
    pub fn decode(&self, frame: &Frame) -> Result<Decoded<impl Iterator<Item = Result<PeerMessage, WireError>>>, DecodeError> {
        let is = |kind: ExtensionKind| frame.kind() == kind as u8;
        if is(ExtensionKind::Batch) {
            return Ok(Decoded::Batch(wire::decode_batch(frame)));
        }

        let message = if is(ExtensionKind::Writes) {
            PeerMessage::Writes(wire::decode_writes(frame)?)
        } else if is(ExtensionKind::Forwarding) {
            PeerMessage::from(wire::decode_forwarding(frame)?)
        } else if is(ExtensionKind::Rounds) {
            PeerMessage::Consensus(wire::decode_rounds(frame)?)
        } else if is(ExtensionKind::Lock) {
            PeerMessage::Lock(Box::new(wire::decode_lock(frame)?))
        } else if is(ExtensionKind::Values) {
            PeerMessage::Values(wire::decode_values(frame)?)
        } else if is(ExtensionKind::Heartbeat) {
            PeerMessage::Heartbeat(Box::new(wire::decode_heartbeat(frame)?))
        } else if is(ExtensionKind::WriteRefusal) {
            PeerMessage::Refusal(Box::new(wire::decode_refusal(frame)?))
        } else if is(ExtensionKind::PartialFetch) {
            PeerMessage::PartialFetch(wire::decode_partial_fetch(frame)?)
        } else if is(ExtensionKind::Folders) {
            PeerMessage::Folders(Box::new(wire::decode_folders(frame)?))
        } else if is(ExtensionKind::Retired) {
            PeerMessage::Retired(wire::decode_retired(frame)?)
        } else if is(ExtensionKind::Channels) {
            PeerMessage::Channels(wire::decode_channels(frame)?)
        } else if is(ExtensionKind::Feed) {
            PeerMessage::Feed(Box::new(wire::decode_feed(frame)?))
        } else if is(ExtensionKind::QueryRound) {
            PeerMessage::Query(Box::new(wire::decode_query_message(frame)?))
        } else if is(ExtensionKind::Control) {
            PeerMessage::Control(Box::new(wire::decode_control(frame)?))
        } else {
            wire::decode_message(frame)?
        };
        Ok(Decoded::Message(message))
    }
}
