//! The HttpAddress frame, with the fields that follow the HTTP address.

use super::{ExtensionError, ExtensionKind, decode_body, encode_body};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;
use serde::{Deserialize, Serialize};

/// Where the sender's frontends serve clients. Each frame on a link replaces the previous one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FrontendAddresses {
    /// `HOST:PORT`, or empty if there is none.
    pub(crate) http: String,
    pub(crate) redis: Option<String>,
    /// Whether the sender has given the receiver's Redis address to a Sentinel client as its master.
    pub(crate) has_referred: bool,
    /// The Redis port of the serial databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) serial: Option<String>,
    /// The sender's place among the masters for Sentinel clients, while its serial port is ready. Requires `serial`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) serial_rank: Option<i64>,
}

/// Appends the sender's addresses to a link's send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_frontend_addresses(addresses: &FrontendAddresses, out: &mut BytesMut) -> Result<(), WireError> {
    encode_body(ExtensionKind::HttpAddress, 0, addresses, out)
}

/// Decodes a peer's addresses. Their syntax is not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_frontend_addresses(frame: &Frame) -> Result<FrontendAddresses, ExtensionError> {
    decode_body(ExtensionKind::HttpAddress, frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::extension::tests::{assert_golden, frame};

    #[test]
    fn addresses_match_the_golden_file() {
        let addresses = FrontendAddresses { http: "h:1".into(), redis: None, has_referred: false, serial: None, serial_rank: None };
        assert_golden(ExtensionKind::HttpAddress, &[addresses], encode_frontend_addresses, decode_frontend_addresses);
    }

    #[test]
    fn a_peer_without_a_serial_port_sends_three_fields() {
        let addresses = FrontendAddresses {
            http: "h:1".into(),
            redis: Some("r:2".into()),
            has_referred: true,
            serial: None,
            serial_rank: None,
        };
        let encoded = frame(|out| encode_frontend_addresses(&addresses, out));
        assert_eq!(encoded.body(), b"\x93\xa3h:1\xa3r:2\xc3");
        assert_eq!(decode_frontend_addresses(&encoded), Ok(addresses));
    }

    #[test]
    fn a_rank_follows_the_serial_address() {
        let serial = Some("s:3".into());
        let addresses = FrontendAddresses { http: String::new(), redis: None, has_referred: false, serial, serial_rank: Some(-1) };
        let encoded = frame(|out| encode_frontend_addresses(&addresses, out));
        assert_eq!(encoded.body(), b"\x95\xa0\xc0\xc2\xa3s:3\xff");
        assert_eq!(decode_frontend_addresses(&encoded), Ok(addresses));
    }
}
