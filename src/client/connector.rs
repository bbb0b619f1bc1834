//! Client configuration with a token and TLS.

use super::Options;
use crate::auth::Token;
use crate::transport::ClientTls;
use crate::wire::Secret;

/// Everything needed to connect to a peer. Start from `Connector::default()` or from [`Options`] and assign fields; later versions may
/// add more.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Connector {
    /// Timeouts, and the cluster's secret.
    pub options: Options,
    /// A token from `henge token create`. Connections then have its rights and no others. Without TLS it is sent in the clear.
    pub token: Option<Token>,
    /// Encrypts connections and verifies the peers' certificates.
    pub tls: Option<ClientTls>,
    /// The zone that the client runs in. Its members are preferred to those that measure as near or nearer.
    pub zone: Option<String>,
    /// A peer's previous secret, while it is being rotated.
    pub(crate) old_secret: Option<Secret>,
}

impl From<Options> for Connector {
    fn from(options: Options) -> Connector {
        Connector { options, ..Connector::default() }
    }
}
