//! The two ways in which a transaction reaches a peer.

use bytes::BytesMut;
use henge::client::Client;
use henge::message::{Failure, FailureKind, Transaction};
use henge::unstable::limits::FRAME_BYTES_MAX;
use henge::unstable::message::TransactionResult;
use henge::unstable::wire;
use henge::unstable::wire::{Frame, Hello, Role, Versions};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) enum Route {
    /// Through the client library, which picks an owner and fails over.
    Library(Client),
    /// Always to one peer, which may have to forward it.
    Pinned { address: String, idle: Option<Connection> },
}

pub(super) struct Connection {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Route {
    pub async fn transact(&mut self, transaction: &Transaction) -> TransactionResult {
        let failure = |kind, error: io::Error| Failure::new(kind, error.to_string()).retry_after(0);
        match self {
            Route::Library(client) => client.transact(transaction.clone()).await,
            Route::Pinned { address, idle } => {
                let mut connection = match idle.take() {
                    Some(connection) => connection,
                    None => Connection::open(address).await.map_err(|error| failure(FailureKind::Unavailable, error))?,
                };
                let reply = connection.transact(transaction).await.map_err(|error| failure(FailureKind::Unknown, error))?;
                *idle = Some(connection);
                reply
            }
        }
    }
}

impl Connection {
    async fn open(address: &str) -> io::Result<Connection> {
        let mut connection = Connection { stream: TcpStream::connect(address).await?, buffer: BytesMut::new() };
        let hello = Hello { versions: Versions::OURS, has_secret: false, nonce: [0; 16], role: Role::Client };
        let response = connection.exchange(|out| wire::encode_hello(&hello, out)).await?;
        wire::decode_hello(&response).map_err(io::Error::other)?;
        Ok(connection)
    }

    async fn transact(&mut self, transaction: &Transaction) -> io::Result<TransactionResult> {
        let response = self.exchange(|out| wire::encode_transaction(1, transaction, out)).await?;
        wire::decode_transaction_reply(&response).map_err(io::Error::other)
    }

    async fn exchange(&mut self, encode: impl FnOnce(&mut BytesMut) -> Result<(), wire::WireError>) -> io::Result<Frame> {
        let mut request = BytesMut::new();
        encode(&mut request).map_err(io::Error::other)?;
        self.stream.write_all(&request).await?;
        loop {
            if let Some(frame) = wire::take_frame(&mut self.buffer, FRAME_BYTES_MAX).map_err(io::Error::other)? {
                return Ok(frame);
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
