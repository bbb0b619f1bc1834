//! The replicated writes in a message between peers.

use henge::unstable::message::Apply;
use henge::unstable::peer_message::PeerMessage;

/// The writes that a message asks its recipient to store, as an owner or as hints.
pub fn applies(message: &PeerMessage) -> Vec<&Apply> {
    match message {
        PeerMessage::Apply(apply) => vec![apply],
        PeerMessage::Writes(writes) => writes.iter().map(|write| &write.apply).collect(),
        _ => Vec::new(),
    }
}

/// True if a message has at least one such write.
pub fn has_applies(message: &PeerMessage) -> bool {
    !applies(message).is_empty()
}
