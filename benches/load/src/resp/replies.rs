//! Classifies RESP2 replies without copying them.

use crate::Result;
use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

const READ_BYTES: usize = 4096;

/// From best to worst. An array, or a request of several commands, has the worst verdict of its parts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Hit,
    /// A null, an empty array or 0: the key was absent, or a condition did not hold.
    Miss,
    Error(String),
}

#[derive(Default)]
pub struct Replies {
    buffer: BytesMut,
}

impl Replies {
    /// Consumes the next `count` replies.
    pub async fn read(&mut self, stream: &mut (impl AsyncRead + Unpin), mut count: usize) -> Result<Verdict> {
        let mut worst = Verdict::Hit;
        while count > 0 {
            if let Some(item) = Item::parse(&self.buffer)? {
                self.buffer.advance(item.bytes);
                count = count - 1 + item.elements;
                worst = worst.max(item.verdict);
                continue;
            }

            self.buffer.reserve(READ_BYTES);
            if stream.read_buf(&mut self.buffer).await? == 0 {
                return Err("the server closed the connection".into());
            }
        }
        Ok(worst)
    }
}

/// A scalar, or the header of an array.
struct Item {
    bytes: usize,
    elements: usize,
    verdict: Verdict,
}

impl Item {
    /// Returns `None` if the item is incomplete.
    fn parse(input: &[u8]) -> Result<Option<Item>> {
        let Some(end) = input.iter().position(|&byte| byte == b'\n') else { return Ok(None) };
        let mut item = Item { bytes: end + 1, elements: 0, verdict: Verdict::Hit };

        match input[..end].trim_ascii_end() {
            b"$-1" | b"*-1" | b"*0" | b":0" => item.verdict = Verdict::Miss,
            [b'+' | b':', ..] => {}
            [b'-', message @ ..] => item.verdict = Verdict::Error(String::from_utf8_lossy(message).into()),
            [b'$', length @ ..] => item.bytes += str::from_utf8(length)?.parse::<usize>()? + b"\r\n".len(),
            [b'*', length @ ..] => item.elements = str::from_utf8(length)?.parse()?,
            line => return Err(format!("not a RESP2 reply: {}", line.escape_ascii()).into()),
        }
        Ok((item.bytes <= input.len()).then_some(item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn verdicts_do_not_depend_on_where_the_input_is_split() {
        let input = b"$4\r\n\r\n-x\r\n$-1\r\n*0\r\n:0\r\n*2\r\n-ERR no\r\n:1\r\n:10\r\n";
        for split in 0..input.len() {
            let mut stream = AsyncReadExt::chain(&input[..split], &input[split..]);
            let mut replies = Replies::default();

            for expected in
                [Verdict::Hit, Verdict::Miss, Verdict::Miss, Verdict::Miss, Verdict::Error("ERR no".into()), Verdict::Hit]
            {
                assert_eq!(replies.read(&mut stream, 1).await.unwrap(), expected);
            }
            assert!(replies.read(&mut stream, 1).await.is_err());
        }
    }
}
