//! Connection setup.

use super::{BoxFuture, Db, Error};
use crate::client::{Client, ClientTls, Connector, Options, TlsError, Token, TokenError};
use crate::wire::{Secret, SecretError};
use std::time::Duration;

/// Connects to a cluster. `peers` is one `HOST:PORT`, or several separated by commas; the other members are discovered.
///
/// Fails with [`Error::Connect`] if no listed peer accepts the connection.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let ca = std::fs::read("ca.pem")?;
/// let token = std::fs::read("shop.token")?;
/// let db = henge::connect("db1:7401,db2:7401").tls(ca).token(token).await?;
/// # Ok(()) }
/// ```
pub fn connect(peers: impl AsRef<str>) -> ConnectBuilder {
    let peers = peers.as_ref().split(',').map(str::trim).filter(|peer| !peer.is_empty()).map(String::from).collect();
    ConnectBuilder { peers, secret: None, token: None, tls: None, zone: None, options: Options::default() }
}

/// Options for [`connect()`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct ConnectBuilder {
    peers: Vec<String>,
    secret: Option<Result<Secret, SecretError>>,
    token: Option<Result<Token, TokenError>>,
    tls: Option<Result<ClientTls, TlsError>>,
    zone: Option<String>,
    options: Options,
}

impl ConnectBuilder {
    /// Uses TLS, and trusts the CAs in these contents of a PEM file.
    pub fn tls(mut self, ca: impl AsRef<[u8]>) -> Self {
        self.tls = Some(ClientTls::new(ca.as_ref()));
        self
    }

    /// Authenticates with a token from `henge token create`. Surrounding whitespace is ignored.
    pub fn token(mut self, token: impl AsRef<[u8]>) -> Self {
        self.token = Some(Token::new(token.as_ref()));
        self
    }

    /// Authenticates with the contents of the cluster's secret file, which grants all rights. Prefer [`token`](Self::token).
    pub fn secret(mut self, secret: impl AsRef<[u8]>) -> Self {
        self.secret = Some(Secret::new(secret.as_ref()));
        self
    }

    /// Prefers the peers of this zone. Without it, or if the zone has no peer, the measured round trips decide.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Sets the default request timeout: 5 s unless set, at most 60 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.deadline = timeout;
        self
    }

    /// Sets the timeout for connecting to one peer, including the handshake.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.connect_timeout = timeout;
        self
    }

    /// Sets whether to hedge slow reads and avoid stalled owners. On by default.
    pub fn hedging(mut self, enabled: bool) -> Self {
        self.options.hedges = enabled;
        self
    }
}

impl IntoFuture for ConnectBuilder {
    type Output = Result<Db, Error>;
    type IntoFuture = BoxFuture<'static, Db>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let options = Options { secret: self.secret.transpose()?, ..self.options };
            let connector =
                Connector { token: self.token.transpose()?, tls: self.tls.transpose()?, zone: self.zone, ..options.into() };
            Ok(Client::connect_with(&self.peers, connector).await?.into())
        })
    }
}
