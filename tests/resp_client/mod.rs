//! A minimal Redis client over a raw socket. Responses are parsed by the independent `redis_protocol` crate.

use redis_protocol::resp2::types::OwnedFrame as Resp2Frame;
use redis_protocol::resp3::types::OwnedFrame as Resp3Frame;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Response timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One connection.
pub struct Redis {
    stream: TcpStream,
    read_buffer: Vec<u8>,
    /// Whether responses are parsed as RESP3.
    pub resp3: bool,
}

impl Redis {
    pub async fn connect(address: &str) -> Redis {
        let stream = TcpStream::connect(address).await.expect("the listener accepts");
        Redis { stream, read_buffer: Vec::new(), resp3: false }
    }

    /// Sends bytes, ignoring errors: the server may reject them and close before the write finishes. Its response can still be
    /// read.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = timeout(TIMEOUT, self.stream.write_all(bytes)).await.expect("the server reads before the timeout");
    }

    /// Half-closes the connection.
    pub async fn finish(&mut self) {
        self.stream.shutdown().await.expect("an open descriptor");
    }

    /// The next response, or `None` if the connection is closed.
    pub async fn next(&mut self) -> Option<String> {
        loop {
            let decoded = match self.resp3 {
                true => redis_protocol::resp3::decode::complete::decode(&self.read_buffer)
                    .expect("RESP 3")
                    .map(|(frame, bytes)| (format_resp3(&frame), bytes)),
                false => redis_protocol::resp2::decode::decode(&self.read_buffer)
                    .expect("RESP 2")
                    .map(|(frame, bytes)| (format_resp2(&frame), bytes)),
            };
            if let Some((formatted, bytes)) = decoded {
                self.read_buffer.drain(..bytes);
                return Some(formatted);
            }
            let read = timeout(TIMEOUT, self.stream.read_buf(&mut self.read_buffer)).await.expect("a response before the timeout");
            if !read.is_ok_and(|read| read > 0) {
                assert!(self.read_buffer.is_empty(), "truncated response: {}", self.read_buffer.escape_ascii());
                return None;
            }
        }
    }

    /// Discards all input until the server closes the connection, which it may do in the middle of a response.
    pub async fn skip_to_end(&mut self) {
        let _ = timeout(TIMEOUT, self.stream.read_to_end(&mut self.read_buffer)).await.expect("the server closes in time");
    }

    /// Sends a space-separated command and returns the response.
    pub async fn call(&mut self, command: &str) -> String {
        self.call_args(&command.split(' ').collect::<Vec<_>>()).await
    }

    /// Sends a command and returns the response.
    pub async fn call_args(&mut self, args: &[&str]) -> String {
        self.send(&encoded(args)).await;
        self.next().await.expect("a response")
    }

    /// Pipelines the commands and returns their responses.
    pub async fn pipeline(&mut self, commands: &[String]) -> Vec<String> {
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encoded(&command.split(' ').collect::<Vec<_>>())).collect();
        self.send(&bytes).await;
        let mut responses = Vec::new();
        for _ in commands {
            responses.push(self.next().await.expect("a response"));
        }
        assert_eq!(self.read_buffer, b"", "unexpected extra response");
        responses
    }
}

/// Encodes a command as a multibulk array.
pub fn encoded(args: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    args.iter().for_each(|word| bytes.extend(format!("${}\r\n{word}\r\n", word.len()).into_bytes()));
    bytes
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn format_resp2(frame: &Resp2Frame) -> String {
    match frame {
        Resp2Frame::SimpleString(text) => format!("+{}", self::text(text)),
        Resp2Frame::Error(text) => format!("-{text}"),
        Resp2Frame::Integer(number) => format!(":{number}"),
        Resp2Frame::BulkString(bytes) => text(bytes),
        Resp2Frame::Null => "nil".to_string(),
        Resp2Frame::Array(frames) => format!("[{}]", frames.iter().map(format_resp2).collect::<Vec<_>>().join(" ")),
    }
}

fn format_resp3(frame: &Resp3Frame) -> String {
    let all = |frames: &mut dyn Iterator<Item = &Resp3Frame>| frames.map(format_resp3).collect::<Vec<_>>();
    match frame {
        Resp3Frame::SimpleString { data, .. } => format!("+{}", text(data)),
        Resp3Frame::SimpleError { data, .. } => format!("-{data}"),
        Resp3Frame::Number { data, .. } => format!(":{data}"),
        Resp3Frame::BlobString { data, .. } => text(data),
        Resp3Frame::VerbatimString { data, .. } => format!("text {}", text(data)),
        Resp3Frame::Null => "null".to_string(),
        Resp3Frame::Array { data, .. } => format!("[{}]", all(&mut data.iter()).join(" ")),
        Resp3Frame::Push { data, .. } => format!(">[{}]", all(&mut data.iter()).join(" ")),
        Resp3Frame::Set { data, .. } => {
            let mut members = all(&mut data.iter());
            members.sort();
            format!("~[{}]", members.join(" "))
        }
        Resp3Frame::Map { data, .. } => {
            let mut pairs: Vec<String> =
                data.iter().map(|(name, value)| format!("{}={}", format_resp3(name), format_resp3(value))).collect();
            pairs.sort();
            format!("{{{}}}", pairs.join(" "))
        }
        other => format!("{other:?}"),
    }
}
