//! The messages of an inquiry. `spec/link-protocol.md` has their format.

use crate::serial;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    Question { asker: u64, number: u64, question: Question },
    Answer { number: u64, answer: Answer },
}

/// The asker has checked its client's rights. A `user` is the name of a token.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// Asks for scripts, and reports the epoch of the asker's cache.
    Scripts { epoch: u64, digests: Vec<Bytes> },
    /// Asks where a SCAN of the sharded port resumes.
    Cursor { user: String, cursor: u64 },
    /// CLIENT LIST with these arguments, for one user's connections or for all.
    ListClients { user: Option<String>, args: Vec<Bytes> },
    /// CLIENT KILL with these arguments.
    KillClients { args: Vec<Bytes> },
    /// Asks the port to publish its commands for MONITOR.
    Monitor,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The scripts that the peer has of those asked for, and the epoch of its cache.
    Scripts {
        epoch: u64,
        sources: Vec<Bytes>,
    },
    /// The key to resume after, if the peer has issued the cursor to that user.
    Cursor(Option<Bytes>),
    /// Lines of CLIENT LIST.
    Clients(String),
    /// The number of closed connections.
    Killed(usize),
    Monitored,
}

/// Decodes a message of an inquiry and encodes it again, for the fuzzer. `None` if it is invalid.
pub fn reencode_inquiry(payload: &[u8]) -> Option<Bytes> {
    Some(serial::encode(&serial::decode::<Message>(payload).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_their_golden_encodings() {
        let questions = [
            Question::Scripts { epoch: 3, digests: vec!["x".into()] },
            Question::Cursor { user: "u".into(), cursor: 3 },
            Question::ListClients { user: None, args: vec!["x".into()] },
            Question::KillClients { args: vec!["x".into()] },
            Question::Monitor,
        ];
        let answers = [
            Answer::Scripts { epoch: 3, sources: vec!["x".into()] },
            Answer::Cursor(Some("x".into())),
            Answer::Clients("u".into()),
            Answer::Killed(3),
            Answer::Monitored,
        ];

        let questions = questions.map(|question| Message::Question { asker: 1, number: 2, question });
        let answers = answers.map(|answer| Message::Answer { number: 2, answer });
        let encoded = Vec::from_iter(questions.iter().chain(&answers).map(|message| format!("{:x}", serial::encode(message))));
        assert_eq!(encoded, Vec::from_iter(include_str!("../../../../tests/golden/inquiries.txt").lines()));
    }
}
