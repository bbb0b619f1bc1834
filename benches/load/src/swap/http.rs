//! A minimal keep-alive HTTP/1.1 client, which leaves the CPU to the servers.

use crate::Result;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub struct Connection {
    address: String,
    stream: BufReader<TcpStream>,
    line: String,
}

pub struct Response {
    pub status: u16,
    pub etag: Option<String>,
    pub body: Vec<u8>,
}

impl Connection {
    pub async fn open(address: &str) -> Result<Connection> {
        let stream = TcpStream::connect(address).await.map_err(|error| format!("cannot connect to {address}: {error}"))?;
        stream.set_nodelay(true)?;
        Ok(Connection { address: address.to_string(), stream: BufReader::new(stream), line: String::new() })
    }

    /// `action` is a method and a path. Each line of `headers` ends in CRLF.
    pub async fn request(&mut self, action: &str, headers: &str, body: &str) -> Result<Response> {
        let request =
            format!("{action} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n{headers}\r\n{body}", self.address, body.len());
        self.stream.write_all(request.as_bytes()).await?;
        let status = self.read_line().await?.split(' ').nth(1).ok_or("malformed status line")?.parse()?;
        let (mut etag, mut length, mut is_chunked) = (None, 0, false);
        while let Some((name, value)) = self.read_line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("etag") {
                etag = Some(value.trim().to_string());
            } else if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse()?;
            }
            is_chunked |= name.eq_ignore_ascii_case("transfer-encoding");
        }
        let body = if is_chunked { self.read_chunks().await? } else { self.read_bytes(length).await? };
        Ok(Response { status, etag, body })
    }

    async fn read_chunks(&mut self) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let length = usize::from_str_radix(self.read_line().await?, 16)?;
            body.append(&mut self.read_bytes(length).await?);
            // Skips the end of the chunk, and after the last one any trailers.
            while !self.read_line().await?.is_empty() {}
            if length == 0 {
                return Ok(body);
            }
        }
    }

    async fn read_bytes(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    }

    async fn read_line(&mut self) -> Result<&str> {
        self.line.clear();
        match self.stream.read_line(&mut self.line).await? {
            0 => Err(format!("{} closed the connection", self.address).into()),
            _ => Ok(self.line.trim_end()),
        }
    }
}

impl Response {
    pub fn unexpected<T>(&self) -> Result<T> {
        Err(format!("unexpected response {}: {}", self.status, String::from_utf8_lossy(&self.body)).into())
    }
}
