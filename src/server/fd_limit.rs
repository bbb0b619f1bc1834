//! Derives connection limits from the file descriptor limit.

use crate::limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Limit on all native protocol connections, including unfinished handshakes. Leaves room for every peer when clients are at their
/// limit.
const NATIVE_CONNECTIONS_MAX: u64 = (limits::CLIENT_CONNECTIONS_MAX + limits::MEMBERS_MAX) as u64;

/// Minimum connection limit, so that the peer stays reachable with very few descriptors.
const CONNECTIONS_MIN: u64 = 64;

/// Limits on concurrent connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ConnectionLimits {
    /// For the native protocol.
    pub native: usize,
    /// For each other frontend.
    pub per_frontend: usize,
}

/// Raises the soft descriptor limit as far as needed and allowed, and divides it among the listeners. Keeps a reserve so that a
/// flood of connections cannot prevent the WAL from opening its next segment.
pub(super) fn connection_limits(gateways: usize) -> ConnectionLimits {
    let wanted = wanted(gateways as u64) + limits::FILE_DESCRIPTORS_RESERVED;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    let mut descriptors = current.unwrap_or(wanted);
    if descriptors < raised && setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }).is_ok() {
        descriptors = raised;
    }

    let divided = divide(descriptors, gateways as u64);
    if descriptors < wanted {
        let native = divided.native;
        let per_frontend = divided.per_frontend;
        tracing::warn!(
            handles = descriptors,
            wanted,
            own = native,
            each_gateway = per_frontend,
            "the open file limit is low (ulimit -n); reducing the connection limit"
        );
    }
    divided
}

fn wanted(gateways: u64) -> u64 {
    NATIVE_CONNECTIONS_MAX + gateways * limits::GATEWAY_CONNECTIONS_MAX as u64
}

/// Divides the unreserved descriptors in proportion to the listeners' full limits.
fn divide(descriptors: u64, gateways: u64) -> ConnectionLimits {
    let wanted = wanted(gateways);
    let available = descriptors.saturating_sub(limits::FILE_DESCRIPTORS_RESERVED).min(wanted);
    let scale = |limit: u64| (limit * available / wanted).max(CONNECTIONS_MIN) as usize;
    ConnectionLimits { native: scale(NATIVE_CONNECTIONS_MAX), per_frontend: scale(limits::GATEWAY_CONNECTIONS_MAX as u64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_scale_with_the_descriptor_limit() {
        let plenty = divide(1 << 20, 2);
        assert_eq!(
            plenty,
            ConnectionLimits { native: NATIVE_CONNECTIONS_MAX as usize, per_frontend: limits::GATEWAY_CONNECTIONS_MAX }
        );
        let half = divide(limits::FILE_DESCRIPTORS_RESERVED + wanted(2) / 2, 2);
        assert_eq!(half.native, (NATIVE_CONNECTIONS_MAX / 2) as usize);
        assert_eq!(half.per_frontend, limits::GATEWAY_CONNECTIONS_MAX / 2);
        assert!((half.native + 2 * half.per_frontend) as u64 <= wanted(2) / 2);
        assert_eq!(divide(0, 2), ConnectionLimits { native: CONNECTIONS_MIN as usize, per_frontend: CONNECTIONS_MIN as usize });
    }
}
