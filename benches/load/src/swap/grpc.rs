//! Unary gRPC calls directly on HTTP/2, which leaves the CPU to the servers.

use crate::Result;
use bytes::{BufMut, Bytes};
use h2::client::SendRequest;
use http::uri::{Authority, Scheme};
use http::{Request, Uri};
use prost::Message;
use tokio::net::TcpStream;

/// A compression flag and a length precede each message.
const PREFIX_BYTES: usize = 5;

const OK: u8 = 0;
const DEADLINE_EXCEEDED: u8 = 4;
const RESOURCE_EXHAUSTED: u8 = 8;
const UNAVAILABLE: u8 = 14;

/// Clones share the connection.
#[derive(Clone)]
pub struct Channel {
    authority: Authority,
    sender: SendRequest<Bytes>,
}

pub enum Reply<T> {
    Done(T),
    Refused,
    Unknown,
}

impl Channel {
    pub async fn open(address: &str) -> Result<Channel> {
        let stream = TcpStream::connect(address).await.map_err(|error| format!("cannot connect to {address}: {error}"))?;
        stream.set_nodelay(true)?;

        // If the connection fails, so do its calls.
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Channel { authority: address.parse()?, sender })
    }

    pub async fn call<T: Message + Default>(&mut self, method: &str, message: impl Message) -> Result<Reply<T>> {
        let length = message.encoded_len();
        let mut frame = Vec::with_capacity(PREFIX_BYTES + length);
        frame.put_u8(0);
        frame.put_u32(length.try_into()?);
        message.encode(&mut frame)?;

        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone()).path_and_query(method).build()?;
        let request = Request::post(uri).header("content-type", "application/grpc").header("te", "trailers").body(())?;
        std::future::poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (response, mut stream) = self.sender.send_request(request, false)?;
        stream.send_data(frame.into(), true)?;

        let (head, mut body) = response.await?.into_parts();
        let mut received = Vec::new();
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            received.extend_from_slice(&chunk);
        }

        // A response without a message may have its status among the headers.
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        match trailers.get("grpc-status").ok_or("a response has no gRPC status")?.to_str()?.parse()? {
            OK => Ok(Reply::Done(T::decode(received.get(PREFIX_BYTES..).ok_or("a response has no message")?)?)),
            RESOURCE_EXHAUSTED => Ok(Reply::Refused),
            DEADLINE_EXCEEDED | UNAVAILABLE => Ok(Reply::Unknown),
            _ => Err(format!("{method} failed: {trailers:?}").into()),
        }
    }
}
