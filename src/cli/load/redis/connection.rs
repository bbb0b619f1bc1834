//! A connection to a Redis server.
//!
//! A failure of the connection has the code [`Exit::UNAVAILABLE`], and a refusal by the server has [`Exit::REFUSED`].

use super::Exit;
use super::endpoint::{Endpoint, describe_tls};
use super::url::Transport;
use crate::cli::redis_reply::{Reply, ReplyReader};
use crate::gateway::resp::encode_command;
use crate::transport::{self, Socket, TlsError, host_of};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::io::InspectReader;

const BUFFER_BYTES: usize = 64 << 10;
/// For the connection, its handshake and the first reply.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// The fields of INFO, by name.
pub(super) type Info = BTreeMap<String, String>;

pub(super) type Command = Vec<Bytes>;

pub(super) type Reader = Box<dyn AsyncRead + Send + Sync + Unpin>;
pub(super) type Writer = Box<dyn AsyncWrite + Send + Sync + Unpin>;

pub(super) struct Connection {
    pub replies: ReplyReader<BufReader<Reader>>,
    pub writer: Writer,
    pub remote: Remote,
}

/// Turns the failures of a connection into messages.
pub(super) struct Remote {
    address: String,
    timeout: Duration,
    /// When the latest bytes arrived.
    last_arrival: watch::Receiver<Instant>,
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
    /// Fails if a step fails, or if the server is silent for too long. A reply that keeps arriving may take any time.
    pub async fn wait<T>(&self, step: impl Future<Output = io::Result<T>>) -> Result<T, Exit> {
        self.until_silent(step).await.map_err(|error| self.unavailable(&error))
    }

    async fn until_silent<T>(&self, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut step = pin!(step);
        let mut silent_since = Instant::now();
        loop {
            if let Ok(result) = timeout_at(silent_since + self.timeout, &mut step).await {
                return result;
            }

            let last_arrival = *self.last_arrival.borrow();
            if last_arrival <= silent_since {
                return Err(io::Error::new(io::ErrorKind::TimedOut, format!("it has not responded for {:?}", self.timeout)));
            }
            silent_since = last_arrival;
        }
    }

    pub fn unavailable(&self, error: &io::Error) -> Exit {
        let reason = TlsError::of(error).map_or_else(|| error.to_string(), describe_tls);
        Exit::new(Exit::UNAVAILABLE, format!("cannot read from Redis at {}: {reason}", self.address))
    }

    /// For an error, or a reply of the wrong form.
    pub fn refused(&self, command: &str, reply: &Reply) -> Exit {
        let reason = if let Reply::Error(error) = reply { error } else { "its reply has an unexpected form" };
        // A server quotes the arguments of a command that it does not know, and those of AUTH have the password.
        let reason = reason.split_once(", with args beginning with").map_or(reason, |(problem, _)| problem);
        let advice = if reason.starts_with("NOAUTH") { " Put the password into the URL or REDISCLI_AUTH" } else { "" };
        Exit::new(Exit::REFUSED, format!("{command} has failed at {}: {reason}{advice}", self.address))
    }
}

impl Connection {
    pub async fn open(endpoint: &Endpoint) -> Result<Connection, Exit> {
        let Endpoint { url, tls, timeout } = endpoint;
        let (arrivals, last_arrival) = watch::channel(Instant::now());
        let remote = Remote { address: url.address.clone(), timeout: GREETING_TIMEOUT, last_arrival };
        let (reader, writer) = match remote.until_silent(dial(endpoint)).await {
            Ok(halves) => halves,
            // A server without TLS takes the handshake for an unfinished command.
            Err(error) if tls.is_some() && error.kind() == io::ErrorKind::TimedOut => {
                return Err(with_advice(remote.unavailable(&error), "if it has no TLS, use redis://"));
            }
            Err(error) => return Err(remote.unavailable(&error)),
        };

        let reader: Reader = Box::new(InspectReader::new(reader, move |_: &[u8]| {
            arrivals.send_replace(Instant::now());
        }));
        let mut connection =
            Connection { replies: ReplyReader::new(BufReader::with_capacity(BUFFER_BYTES, reader)), writer, remote };

        let credentials =
            url.password.iter().map(|password| [command("AUTH"), Vec::from_iter(url.user.clone()), vec![password.clone()]]);
        let greeting = credentials.map(|words| words.concat()).chain([command("PING")]);
        let advice = match url.transport {
            Transport::Tcp => "if it has TLS, use rediss://",
            Transport::Tls => "it may need --redis-tls-cert",
            Transport::Unix => "check that this is the unixsocket of Redis",
        };
        let replies = connection.pipeline(greeting).await;
        let replies = replies.map_err(|exit| if exit.code == Exit::UNAVAILABLE { with_advice(exit, advice) } else { exit })?;
        if let Some(error) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
            return Err(connection.remote.refused("the login", error));
        }

        connection.remote.timeout = GREETING_TIMEOUT.max(*timeout);
        Ok(connection)
    }

    /// Returns a reply to each command, which may be an error.
    ///
    /// While the server is busy with a long script, all commands are repeated. No caller mistakes that for a withheld command.
    pub async fn pipeline(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<Vec<Reply>, Exit> {
        let commands = Vec::from_iter(commands);
        let started = Instant::now();
        loop {
            let replies = self.exchange(commands.clone()).await?;
            let busy = replies.iter().find(|reply| matches!(reply, Reply::Error(error) if error.starts_with("BUSY ")));
            let Some(busy) = busy else { return Ok(replies) };
            if started.elapsed() >= self.remote.timeout {
                return Err(self.remote.refused("reading", busy));
            }
            sleep(BUSY_INTERVAL).await;
        }
    }

    async fn exchange(&mut self, commands: Vec<Command>) -> Result<Vec<Reply>, Exit> {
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

async fn dial(Endpoint { url, tls, .. }: &Endpoint) -> io::Result<(Reader, Writer)> {
    if url.transport == Transport::Unix {
        let (reader, writer) = UnixStream::connect(&url.address).await?.into_split();
        return Ok((Box::new(reader) as Reader, Box::new(writer) as Writer));
    }

    let Socket { reader, writer } = transport::connect(&url.address, host_of(&url.address), tls.as_ref()).await?;
    Ok((Box::new(reader) as Reader, Box::new(writer) as Writer))
}

/// A field of INFO that is a number.
pub(super) fn number_in(info: &Info, name: &str) -> Option<u64> {
    info.get(name)?.parse().ok()
}

pub(super) fn with_advice(exit: Exit, advice: &str) -> Exit {
    Exit { message: exit.message.map(|message| format!("{message}; {advice}")), ..exit }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, poll_fn};
    use std::task::Poll;

    #[tokio::test]
    async fn only_silence_times_out() {
        let (arrivals, last_arrival) = watch::channel(Instant::now());
        let remote = Remote { address: "host:1".into(), timeout: Duration::from_millis(1), last_arrival };

        // Only the timeout wakes this reply, and each time a further piece has arrived.
        let mut pieces = 0;
        let long_reply = poll_fn(|_| {
            pieces += 1;
            arrivals.send_replace(Instant::now());
            if pieces < 10 { Poll::Pending } else { Poll::Ready(Ok(())) }
        });
        assert!(remote.wait(long_reply).await.is_ok());
        assert_eq!(remote.wait(pending::<io::Result<()>>()).await.unwrap_err().code, Exit::UNAVAILABLE);
    }
}
