//! The frame for subscriptions and published messages.

use super::{ExtensionError, ExtensionKind, decode_body, decode_bounded, encode, encode_body};
use crate::message::DatabaseId;
use crate::message::channel::{ChannelEnvelope, ChannelMessage, Published};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::slice;

/// A body, for the list that may follow its envelope.
#[derive(Deserialize)]
struct Appended<T>(IgnoredAny, #[serde(default = "Vec::new")] Vec<T>);

/// Appends a message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_channels(message: &ChannelEnvelope, out: &mut BytesMut) -> Result<(), WireError> {
    match &message.message {
        ChannelMessage::Announce { missed, .. } if !missed.is_empty() => {
            encode_body(ExtensionKind::Channels, 0, &(message, missed), out)
        }
        ChannelMessage::Publish { messages, .. } => encode_with_databases(message, messages, out),
        ChannelMessage::Part { part, .. } => encode_with_databases(message, slice::from_ref(part), out),
        _ => encode(ExtensionKind::Channels, 0, message, out),
    }
}

fn encode_with_databases(envelope: &ChannelEnvelope, messages: &[Published], out: &mut BytesMut) -> Result<(), WireError> {
    if messages.iter().all(|message| message.database.is_none()) {
        return encode(ExtensionKind::Channels, 0, envelope, out);
    }

    let databases = Vec::from_iter(messages.iter().map(|message| message.database.map(DatabaseId::index)));
    encode_body(ExtensionKind::Channels, 0, &(envelope, databases), out)
}

/// Decodes a message.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_channels(frame: &Frame) -> Result<ChannelEnvelope, ExtensionError> {
    let mut envelope: ChannelEnvelope = decode_bounded(ExtensionKind::Channels, frame)?;
    match &mut envelope.message {
        ChannelMessage::Announce { missed, .. } => Appended(_, *missed) = decode_body(ExtensionKind::Channels, frame)?,
        ChannelMessage::Publish { messages, .. } => decode_databases(frame, messages)?,
        ChannelMessage::Part { part, .. } => decode_databases(frame, slice::from_mut(part))?,
        ChannelMessage::Announced(_) | ChannelMessage::Received(_) => {}
    }
    Ok(envelope)
}

fn decode_databases(frame: &Frame, messages: &mut [Published]) -> Result<(), ExtensionError> {
    let invalid = |what: &str| ExtensionError { kind: ExtensionKind::Channels, what: what.into() };
    let Appended::<Option<i64>>(_, numbers) = decode_body(ExtensionKind::Channels, frame)?;
    if !numbers.is_empty() && numbers.len() != messages.len() {
        return Err(invalid("it does not have one database for each message"));
    }

    for (message, number) in messages.iter_mut().zip(numbers) {
        let database = number.map(|number| DatabaseId::new(number).ok_or_else(|| invalid("it names an unknown database")));
        message.database = database.transpose()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::frame;
    use super::*;
    use crate::message::channel::{Missed, Topic};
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

    #[test]
    fn databases_follow_the_envelope_where_release_0_7_ignores_them() {
        let publish = |database| {
            let own = Published::new("a".into(), "b".into());
            let messages = vec![Published { database, ..own.clone() }, own];
            ChannelEnvelope { recipient: Generation(3), message: ChannelMessage::Publish { position: 9, messages } }
        };
        let sent = publish(DatabaseId::new(2));

        let written = frame(|out| encode_channels(&sent, out));
        let golden = b"\x92\x92\x03\x81\xa7Publish\x92\x09\x92\x92\xc4\x01a\xc4\x01b\x92\xc4\x01a\xc4\x01b\x92\x02\xc0";
        assert_eq!(written.body(), golden);
        assert_eq!(decode_channels(&written), Ok(sent.clone()));
        assert_eq!(decode_bounded(ExtensionKind::Channels, &written), Ok(publish(None)));

        for databases in [&[2][..], &[2, 16], &[2, 2, 2]] {
            let malformed = frame(|out| encode_body(ExtensionKind::Channels, 0, &(&sent, databases), out));
            assert!(decode_channels(&malformed).is_err(), "{databases:?}");
        }
    }
}
