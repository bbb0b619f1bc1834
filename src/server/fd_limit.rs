//! Derives connection limits from the file descriptor limit.

use crate::limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Limit on all native protocol connections, including unfinished handshakes. Leaves room for every peer when clients are at their
/// limit.
const OWN: u64 = (limits::CLIENT_CONNECTIONS_MAX + limits::MEMBERS_MAX) as u64;

/// Minimum connection limit, so that the peer stays reachable with very few descriptors.
const LEAST: u64 = 64;

/// Limits on concurrent connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Connections {
    /// For the native protocol.
    pub own: usize,
    /// For each other frontend.
    pub each_gateway: usize,
}

/// Raises the soft descriptor limit as far as needed and allowed, and divides it among the listeners. Keeps a reserve so that a
/// flood of connections cannot prevent the WAL from opening its next segment.
pub(super) fn connections(gateways: usize) -> Connections {
    let wanted = wanted(gateways as u64) + limits::HANDLES_RESERVED;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    let mut handles = current.unwrap_or(wanted);
    if handles < raised && setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }).is_ok() {
        handles = raised;
    }
    let shared = share(handles, gateways as u64);
    if handles < wanted {
        let (own, each_gateway) = (shared.own, shared.each_gateway);
        tracing::warn!(handles, wanted, own, each_gateway, "the open file limit is low (ulimit -n); reducing the connection limit");
    }
    shared
}

fn wanted(gateways: u64) -> u64 {
    OWN + gateways * limits::GATEWAY_CONNECTIONS_MAX as u64
}

/// Divides the unreserved descriptors in proportion to the listeners' full limits.
fn share(handles: u64, gateways: u64) -> Connections {
    let wanted = wanted(gateways);
    let left = handles.saturating_sub(limits::HANDLES_RESERVED).min(wanted);
    let part = |most: u64| (most * left / wanted).max(LEAST) as usize;
    Connections { own: part(OWN), each_gateway: part(limits::GATEWAY_CONNECTIONS_MAX as u64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_scale_with_the_descriptor_limit() {
        let plenty = share(1 << 20, 2);
        assert_eq!(plenty, Connections { own: OWN as usize, each_gateway: limits::GATEWAY_CONNECTIONS_MAX });
        let half = share(limits::HANDLES_RESERVED + wanted(2) / 2, 2);
        assert_eq!(half.own, (OWN / 2) as usize);
        assert_eq!(half.each_gateway, limits::GATEWAY_CONNECTIONS_MAX / 2);
        assert!((half.own + 2 * half.each_gateway) as u64 <= wanted(2) / 2);
        assert_eq!(share(0, 2), Connections { own: LEAST as usize, each_gateway: LEAST as usize });
    }
}
