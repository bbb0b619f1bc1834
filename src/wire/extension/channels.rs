//! The frame for subscriptions and published messages.

use super::{ExtensionError, ExtensionKind, decode_body, decode_bounded, encode, encode_body};
use crate::message::channel::{ChannelEnvelope, ChannelMessage, Missed};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The body of an announcement, for the field that may follow its envelope.
#[derive(Deserialize)]
struct Appended(IgnoredAny, #[serde(default)] Vec<Missed>);

/// Appends a message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_channels(message: &ChannelEnvelope, out: &mut BytesMut) -> Result<(), WireError> {
    match &message.message {
        ChannelMessage::Announce { missed, .. } if !missed.is_empty() => {
            encode_body(ExtensionKind::Channels, 0, &(message, missed), out)
        }
        _ => encode(ExtensionKind::Channels, 0, message, out),
    }
}

/// Decodes a message.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_channels(frame: &Frame) -> Result<ChannelEnvelope, ExtensionError> {
    let mut envelope: ChannelEnvelope = decode_bounded(ExtensionKind::Channels, frame)?;
    if let ChannelMessage::Announce { missed, .. } = &mut envelope.message {
        Appended(_, *missed) = decode_body(ExtensionKind::Channels, frame)?;
    }
    Ok(envelope)
}

#[cfg(test)]
mod tests {
    use super::super::tests::frame;
    use super::*;
    use crate::message::channel::Topic;
    use crate::vclock::Generation;

    #[test]
    fn missed_topics_follow_the_envelope_where_release_0_4_ignores_them() {
        let announce = |missed| ChannelEnvelope {
            recipient: Generation(3),
            message: ChannelMessage::Announce { number: 7, is_reset: false, counts: Vec::new(), missed },
        };
        let report = announce(vec![
            Missed { topic: Topic::Channel("a".into()), position: Some(9) },
            Missed { topic: Topic::Pattern("*".into()), position: None },
        ]);

        let frame = frame(|out| encode_channels(&report, out));
        let golden =
            b"\x92\x92\x03\x81\xa8Announce\x93\x07\xc2\x90\x92\x92\x81\xa7Channel\xc4\x01a\x09\x92\x81\xa7Pattern\xc4\x01*\xc0";
        assert_eq!(frame.body(), golden);
        assert_eq!(decode_channels(&frame), Ok(report));
        assert_eq!(decode_bounded(ExtensionKind::Channels, &frame), Ok(announce(Vec::new())));
    }
}
