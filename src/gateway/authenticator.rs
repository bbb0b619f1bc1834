//! Turns the token that a frontend's client presents into a [`LocalClient`] with that token's rights.

use super::Token;
use crate::server::{AuthenticationError, LocalClient};
use tokio::net::TcpListener;

#[derive(Debug)]
pub(super) struct Authenticator {
    client: LocalClient,
    /// The frontend's own token, which it accepts besides those of the cluster.
    token: Option<Token>,
}

impl Authenticator {
    /// Logs a warning if the listener is unprotected.
    pub(super) fn new(listener: &TcpListener, client: LocalClient, token: Option<Token>) -> Authenticator {
        let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        let authenticator = Authenticator { client, token };
        authenticator.client.access().declare_listener(authenticator.client.name(), &address, authenticator.requires_token());
        authenticator
    }

    /// A copy that uses the client of another thread.
    pub(super) fn with_client(&self, client: LocalClient) -> Authenticator {
        Authenticator { client, token: self.token.clone() }
    }

    pub(super) fn requires_token(&self) -> bool {
        self.client.access().requires_token(self.token.as_ref())
    }

    /// The client for a connection without a token; `None` if it needs one.
    pub(super) fn anonymous(&self) -> Option<LocalClient> {
        (!self.requires_token()).then(|| self.client.clone())
    }

    pub(super) fn authenticate(&self, presented: &[u8]) -> Result<LocalClient, AuthenticationError> {
        self.client.access().authenticate(presented, self.token.as_ref()).map(|principal| self.client.acting_as(principal))
    }

    /// The client for the frontend's own requests, such as those of a readiness probe.
    pub(super) fn unrestricted(&self) -> &LocalClient {
        &self.client
    }
}
