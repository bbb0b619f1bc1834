//! Redis commands, written as space-separated words. The independent `redis_protocol` crate parses the replies.

use super::client::{Client, Parsed, Protocol};
use super::outcome::Failure;
pub(super) use crate::idioms::Reply;
use crate::workload::redis::Request;
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

impl Reply {
    fn of(frame: OwnedFrame) -> Result<Reply, Failure> {
        Ok(match frame {
            OwnedFrame::Error(error) => return Err(Failure::of_resp(&error)),
            OwnedFrame::Null => Reply::Null,
            OwnedFrame::Integer(number) => Reply::Integer(number),
            OwnedFrame::SimpleString(text) | OwnedFrame::BulkString(text) => Reply::Text(String::from_utf8_lossy(&text).into()),
            // An error inside the reply of EXEC does not mean that the block did nothing.
            OwnedFrame::Array(items) => {
                Reply::Array(items.into_iter().map(Reply::of).collect::<Result<_, _>>().map_err(Failure::unexpected)?)
            }
        })
    }

    pub(super) fn integer(self) -> Result<i64, Failure> {
        if let Reply::Integer(number) = self { Ok(number) } else { Err(Failure::unexpected(self)) }
    }

    pub(super) fn text(self) -> Result<String, Failure> {
        if let Reply::Text(text) = self { Ok(text) } else { Err(Failure::unexpected(self)) }
    }

    pub(super) fn array(self) -> Result<Vec<Reply>, Failure> {
        if let Reply::Array(items) = self { Ok(items) } else { Err(Failure::unexpected(self)) }
    }

    /// The reply to a command with a condition: true if it held.
    pub(super) fn flag(self) -> Result<bool, Failure> {
        match self {
            Reply::Null | Reply::Integer(0) => Ok(false),
            Reply::Integer(1) => Ok(true),
            Reply::Text(text) if text == "OK" => Ok(true),
            other => Err(Failure::unexpected(other)),
        }
    }
}

impl Client {
    pub async fn command_or_block(&mut self, request: &Request) -> Result<Reply, Failure> {
        match request {
            Request::Command(command) => self.command(command).await,
            Request::Block(commands) => Ok(self.block(commands).await?.map_or(Reply::Null, Reply::Array)),
        }
    }

    pub async fn command(&mut self, command: &str) -> Result<Reply, Failure> {
        Reply::of(self.exchange(Protocol::Resp, encode(command).as_bytes(), 1, parse).await?.remove(0))
    }

    /// Like `command`, at the serial port.
    pub async fn serial_command(&mut self, command: &str) -> Result<Reply, Failure> {
        Reply::of(self.exchange(Protocol::Serial, encode(command).as_bytes(), 1, parse).await?.remove(0))
    }

    /// Like `command`, counted as a read.
    pub async fn query(&mut self, command: &str) -> Result<Reply, Failure> {
        let reply = self.command(command).await;
        self.end_read(reply)
    }

    /// Sends MULTI, the commands and EXEC in one write, as libraries do. Returns `None` if a watched key has changed.
    pub async fn block(&mut self, commands: &[String]) -> Result<Option<Vec<Reply>>, Failure> {
        let request: String =
            ["MULTI"].into_iter().chain(commands.iter().map(String::as_str)).chain(["EXEC"]).map(encode).collect();
        block_result(self.exchange(Protocol::Resp, request.as_bytes(), commands.len() + 2, parse).await?)
    }

    /// Runs one command in a block without watches, which makes it a conditional operation.
    pub async fn atomic(&mut self, command: &str) -> Result<Reply, Failure> {
        let replies = self.block(&[command.to_string()]).await?;
        replies.and_then(|mut replies| replies.pop()).ok_or_else(|| Failure::Unexpected("null from EXEC without WATCH".into()))
    }
}

/// Interprets the replies to MULTI, at least one command, and EXEC.
fn block_result(frames: Vec<OwnedFrame>) -> Result<Option<Vec<Reply>>, Failure> {
    let replies: Vec<_> = frames.into_iter().map(Reply::of).collect();
    let [Ok(_), queued @ .., executed] = &replies[..] else {
        // Without MULTI, the commands may have run one by one.
        let did_nothing = replies[..replies.len() - 1].iter().all(|reply| matches!(reply, Err(Failure::NotDone(_))));
        return Err(if did_nothing { Failure::NotDone(format!("{:?}", replies[0])) } else { Failure::unexpected(replies) });
    };
    match (queued.iter().find_map(|reply| reply.as_ref().err()), executed) {
        (Some(refusal), Err(Failure::Unexpected(error))) if error.starts_with("EXECABORT ") => Err(refusal.clone()),
        (None, Ok(Reply::Null)) => Ok(None),
        (None, Ok(Reply::Array(results))) if results.len() == queued.len() => Ok(Some(results.clone())),
        (None, Err(failure)) => Err(failure.clone()),
        _ => Err(Failure::unexpected(&replies)),
    }
}

fn encode(command: &str) -> String {
    let words: Vec<String> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

fn parse(input: &[u8]) -> Parsed<OwnedFrame> {
    decode(input).map_err(Failure::unexpected)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(replies: [&str; 3]) -> Result<Option<Vec<Reply>>, Failure> {
        block_result(replies.map(|reply| parse(format!("{reply}\r\n").as_bytes()).unwrap().unwrap().0).to_vec())
    }

    #[test]
    fn a_block_did_nothing_only_if_its_replies_show_that() {
        assert_eq!(result(["+OK", "+QUEUED", "*1\r\n:1"]), Ok(Some(vec![Reply::Integer(1)])));
        assert_eq!(result(["+OK", "+QUEUED", "*-1"]), Ok(None));
        assert!(matches!(result(["+OK", "-RETRY x", "-EXECABORT x"]), Err(Failure::NotDone(_))));
        assert!(matches!(result(["+OK", "+QUEUED", "-UNKNOWN x"]), Err(Failure::Unknown(_))));
        assert!(matches!(result(["+OK", "+QUEUED", "*1\r\n-UNAVAILABLE x"]), Err(Failure::Unexpected(_))));
        assert!(matches!(result(["-UNAVAILABLE x", "+OK", "-ERR EXEC without MULTI"]), Err(Failure::Unexpected(_))));
    }
}
