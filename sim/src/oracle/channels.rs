//! Channels oracle: a subscriber gets only the messages of its topic, at most once, and in each publisher's order.

use std::collections::BTreeMap;
use std::fmt;

/// A message, which is also its own payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    /// The number of its channel.
    pub channel: u64,
    /// Identifies the publishing connection.
    pub publisher: u64,
    /// The message's position on that connection.
    pub index: u64,
}

impl Message {
    fn parse(payload: &[u8]) -> Option<Message> {
        let mut numbers = str::from_utf8(payload).ok()?.split(':').map(|number| number.parse().ok());
        Some(Message { channel: numbers.next()??, publisher: numbers.next()??, index: numbers.next()?? })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.channel, self.publisher, self.index)
    }
}

/// Checks the payloads that a subscriber of these channels has received. `aborted` are those of blocks that had no effect.
///
/// # Errors
/// Describes the first wrong delivery.
pub fn check(payloads: &[impl AsRef<[u8]>], channels: &[u64], aborted: &[Message]) -> Result<(), String> {
    let mut latest = BTreeMap::new();
    for payload in payloads {
        let message = Message::parse(payload.as_ref()).ok_or("a payload is damaged")?;
        if !channels.contains(&message.channel) {
            return Err(format!("{message} is of another channel"));
        }
        if aborted.contains(&message) {
            return Err(format!("{message} is of a block that had no effect"));
        }
        if latest.insert(message.publisher, message.index) >= Some(message.index) {
            return Err(format!("{message} is repeated or late"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_and_interleaving_pass_and_each_wrong_delivery_fails() {
        let aborted = [Message { channel: 0, publisher: 3, index: 0 }];
        let ending_with = |last| check(&["0:1:0", "0:2:0", "0:1:2", last], &[0], &aborted);

        assert_eq!(ending_with("0:2:1"), Ok(()));
        for (last, reason) in
            [("0:1:2", "repeated"), ("0:1:1", "late"), ("1:2:1", "channel"), ("0:3:0", "block"), ("0:2", "damaged")]
        {
            assert!(ending_with(last).unwrap_err().contains(reason), "{last}");
        }
    }
}
