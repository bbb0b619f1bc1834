//! A connection to a Redis server.

use super::Exit;
use super::endpoint::{Endpoint, describe_tls};
use super::reply::{Reply, ReplyReader};
use crate::gateway::resp::encode_command;
use crate::transport::{self, Reader, Socket, TlsError, Writer, host_of};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufReader};

const BUFFER_BYTES: usize = 64 << 10;
/// For the connection, its handshake and the first reply.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The fields of INFO, by name.
pub(super) type Info = BTreeMap<String, String>;

pub(super) type Command = Vec<Bytes>;

pub(super) struct Connection {
    pub replies: ReplyReader<BufReader<Reader>>,
    pub writer: Writer,
    pub remote: Remote,
}

/// Turns the failures of a connection into messages.
pub(super) struct Remote {
    address: String,
    timeout: Duration,
}

/// A command whose words are separated by spaces.
pub(super) fn command(text: &str) -> Command {
    text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

pub(super) async fn send(writer: &mut Writer, commands: impl IntoIterator<Item = Command>) -> io::Result<usize> {
    let encoded = Vec::from_iter(commands.into_iter().map(encode_command));
    writer.write_all(&encoded.concat()).await?;
    writer.flush().await.map(|()| encoded.len())
}

impl Remote {
    /// Fails if a step fails or takes too long.
    pub async fn wait<T>(&self, step: impl Future<Output = io::Result<T>>) -> Result<T, Exit> {
        match tokio::time::timeout(self.timeout, step).await {
            Ok(result) => result.map_err(|error| self.unavailable(&error)),
            Err(_) => Err(self.unavailable(&io::Error::other(format!("it has not responded for {:?}", self.timeout)))),
        }
    }

    pub fn unavailable(&self, error: &io::Error) -> Exit {
        let reason = TlsError::of(error).map_or_else(|| error.to_string(), describe_tls);
        Exit::new(Exit::UNAVAILABLE, format!("cannot read from Redis at {}: {reason}", self.address))
    }

    /// For an error, or a reply of the wrong form.
    pub fn refused(&self, command: &str, reply: &Reply) -> Exit {
        let reason = if let Reply::Error(error) = reply { error } else { "its reply has an unexpected form" };
        let advice = if reason.starts_with("NOAUTH") { " Put the password into the URL or REDISCLI_AUTH" } else { "" };
        Exit::new(Exit::REFUSED, format!("{command} has failed at {}: {reason}{advice}", self.address))
    }
}

impl Connection {
    pub async fn open(Endpoint { url, tls, timeout }: &Endpoint) -> Result<Connection, Exit> {
        let remote = Remote { address: url.address.clone(), timeout: GREETING_TIMEOUT };
        let Socket { reader, writer } = remote.wait(transport::connect(&url.address, host_of(&url.address), tls.as_ref())).await?;
        let mut connection =
            Connection { replies: ReplyReader::new(BufReader::with_capacity(BUFFER_BYTES, reader)), writer, remote };

        let credentials =
            url.password.iter().map(|password| [command("AUTH"), Vec::from_iter(url.user.clone()), vec![password.clone()]]);
        let greeting = credentials.map(|words| words.concat()).chain([command("PING")]);
        let advice = if tls.is_some() { "it may need --redis-tls-cert" } else { "if it has TLS, use rediss://" };
        let replies = connection.pipeline(greeting).await.map_err(|exit| with_advice(exit, advice))?;
        if let Some(error) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
            return Err(connection.remote.refused("the login", error));
        }

        connection.remote.timeout = GREETING_TIMEOUT.max(*timeout);
        Ok(connection)
    }

    /// Returns a reply to each command, which may be an error.
    pub async fn pipeline(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<Vec<Reply>, Exit> {
        let exchange = async {
            let mut replies = Vec::new();
            for _ in 0..send(&mut self.writer, commands).await? {
                replies.push(self.replies.read().await?);
            }
            Ok(replies)
        };
        self.remote.wait(exchange).await
    }

    /// Sends a command, whose reply may be an error.
    pub async fn try_call(&mut self, text: &str) -> Result<Reply, Exit> {
        Ok(self.pipeline([command(text)]).await?.swap_remove(0))
    }

    pub async fn call(&mut self, text: &str) -> Result<Reply, Exit> {
        match self.try_call(text).await? {
            error @ Reply::Error(_) => Err(self.remote.refused(text, &error)),
            reply => Ok(reply),
        }
    }

    /// The names and values in a section of INFO.
    pub async fn info(&mut self, section: &str) -> Result<Info, Exit> {
        let reply = self.call(&format!("INFO {section}")).await?;
        let text = String::from_utf8_lossy(reply.bytes().ok_or_else(|| self.remote.refused("INFO", &reply))?);
        Ok(text.lines().filter_map(|line| line.split_once(':')).map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// A field of INFO that is a number.
pub(super) fn number_in(info: &Info, name: &str) -> Option<u64> {
    info.get(name)?.parse().ok()
}

pub(super) fn with_advice(exit: Exit, advice: &str) -> Exit {
    Exit { message: exit.message.map(|message| format!("{message}; {advice}")), ..exit }
}
