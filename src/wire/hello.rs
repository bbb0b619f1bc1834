//! The hello, the first frame in each direction. Versions come first so that incompatible peers can still report the mismatch.

use super::body_reader::BodyReader;
use super::frame::write_frame;
use super::positional::{self, Bytes16};
use super::{Frame, Kind, WireError};
use crate::limits::FRAME_BYTES_BEFORE_HELLO_MAX;
use crate::membership::{PROTOCOL, PROTOCOL_MIN};
use crate::ring::{ClusterId, MemberId};
use crate::vclock::{Actor, Generation};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Distinguishes a peer of another version from a stray HTTP request or TLS handshake.
const MAGIC: &str = "HNGE";

/// An inclusive range of supported protocol versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    /// The oldest.
    pub min: u16,
    /// The newest; never below `min`.
    pub max: u16,
}

impl Versions {
    /// The versions this build supports.
    pub const OURS: Versions = Versions { min: PROTOCOL_MIN, max: PROTOCOL };

    /// Negotiates the newest common version, if there is one.
    pub fn negotiate(self, theirs: Versions) -> Option<u16> {
        let newest = self.max.min(theirs.max);
        (newest >= self.min.max(theirs.min)).then_some(newest)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.min, self.max)
    }
}

/// Identifies one end of a connection. The acceptor responds with its own hello, from which clients too learn its member ID,
/// generation and cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The sender's supported protocol versions.
    pub versions: Versions,
    /// Whether the sender has a shared secret or is a client with a token. If the dialler sets it, its credentials come next.
    pub has_secret: bool,
    /// Random bytes that bind the proofs to this connection. A client draws all 16 per connection. A peer draws the last 8 per
    /// connection and the first 8 at startup, to distinguish processes running on copies of one data directory.
    pub nonce: [u8; 16],
    /// Whether the sender is a client or a peer.
    pub role: Role,
}

/// The role of a hello's sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Role {
    /// A client: sends requests.
    Client,
    /// A peer. As the dialler, it opens a link that carries messages both ways. When dialled by a client, it serves requests.
    Peer(Identity),
}

/// A peer's identity: the wire form of `peer::NodeIdentity`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The sender's cluster; `None` until the cluster is formed.
    pub cluster: Option<ClusterId>,
    /// The sender's permanent id.
    pub member: MemberId,
    /// The actor its store currently writes as.
    pub actor: Actor,
    /// The sender's current generation.
    pub generation: Generation,
    /// The previous generation recorded in its data directory; 0 for a new directory.
    pub previous: Generation,
    /// The recorded generations before `previous`, newest first.
    pub earlier: Vec<Generation>,
    /// Advertised address, as `host:port`.
    pub address: String,
    /// Human-readable name.
    pub name: String,
}

/// Wire values of the roles.
const CLIENT: u8 = 1;
const PEER: u8 = 2;

#[derive(Serialize, Deserialize)]
struct HelloBody {
    magic: String,
    version_min: u16,
    version_max: u16,
    role: u8,
    has_secret: bool,
    nonce: Bytes16,
    cluster: Option<ClusterId>,
    member: Option<MemberId>,
    actor: Option<Actor>,
    generation: Option<Generation>,
    address: String,
    name: String,
    previous: Option<Generation>,
    earlier: Vec<Generation>,
}

impl Hello {
    /// The version negotiated with this hello's sender. [`decode_hello`] has checked that both sides support it.
    pub(crate) fn protocol(&self) -> u16 {
        self.versions.max.min(Versions::OURS.max)
    }

    /// The encoded frame body, over which proofs are computed.
    pub fn body(&self) -> Bytes {
        let mut out = BytesMut::new();
        positional::write(&mut out, &HelloBody::from(self.clone()));
        out.freeze()
    }
}

/// Appends a hello to a send buffer.
///
/// # Errors
/// `FrameTooLarge` if the name or address makes it exceed `limits::FRAME_BYTES_BEFORE_HELLO_MAX`; the buffer is unchanged.
pub fn encode_hello(hello: &Hello, out: &mut BytesMut) -> Result<(), WireError> {
    let body = hello.body();
    if body.len() + super::frame::HEADER_BYTES > FRAME_BYTES_BEFORE_HELLO_MAX {
        return Err(WireError::FrameTooLarge { bytes: body.len() as u64, max: FRAME_BYTES_BEFORE_HELLO_MAX });
    }
    write_frame(out, Kind::Hello, 0, body.len(), |out| out.extend_from_slice(&body), &[])
}

/// Decodes a hello.
///
/// # Errors
/// `UnknownKind` if the frame is not a hello. `Version` if there is no common version, regardless of the remaining fields.
/// `Malformed` if the body is invalid.
pub fn decode_hello(frame: &Frame) -> Result<Hello, WireError> {
    if frame.kind() != Kind::Hello as u8 {
        return Err(WireError::UnknownKind { number: frame.kind(), expected: "hello, which comes first" });
    }

    let theirs = read_versions(frame)?;
    if Versions::OURS.negotiate(theirs).is_none() {
        return Err(WireError::Version { ours: Versions::OURS, theirs });
    }

    if !frame.payload().is_empty() {
        return Err(malformed("unexpected payload"));
    }
    positional::read::<HelloBody>(Kind::Hello, frame.body())?.try_into()
}

/// The role of a hello's sender, even if it has no version in common with this side.
pub(super) fn sender_role(hello: &Frame) -> Option<Role> {
    let body = positional::parse::<HelloBody>(hello.body()).ok()?;
    Some(Hello::try_from(body).ok()?.role)
}

/// The first three fields, which no version of the protocol changes.
fn read_versions(frame: &Frame) -> Result<Versions, WireError> {
    let mut body = BodyReader::new(Kind::Hello, frame.bytes(), frame.body());
    body.fields("body", 3)?;
    if body.text("magic")? != MAGIC {
        return Err(malformed("it does not begin with HNGE"));
    }

    let versions = Versions { min: body.number("version_min")?, max: body.number("version_max")? };
    if versions.min > versions.max { Err(malformed("its oldest version is above its newest")) } else { Ok(versions) }
}

fn malformed(what: &str) -> WireError {
    WireError::Malformed { kind: Kind::Hello.into(), what: what.into() }
}

impl From<Hello> for HelloBody {
    fn from(hello: Hello) -> HelloBody {
        let (role, identity) = match hello.role {
            Role::Client => (CLIENT, None),
            Role::Peer(identity) => (PEER, Some(identity)),
        };
        HelloBody {
            magic: MAGIC.into(),
            version_min: hello.versions.min,
            version_max: hello.versions.max,
            role,
            has_secret: hello.has_secret,
            nonce: Bytes16(hello.nonce),
            cluster: identity.as_ref().and_then(|identity| identity.cluster),
            member: identity.as_ref().map(|identity| identity.member),
            actor: identity.as_ref().map(|identity| identity.actor),
            generation: identity.as_ref().map(|identity| identity.generation),
            previous: identity.as_ref().map(|identity| identity.previous),
            address: identity.as_ref().map(|identity| identity.address.clone()).unwrap_or_default(),
            name: identity.as_ref().map(|identity| identity.name.clone()).unwrap_or_default(),
            earlier: identity.map(|identity| identity.earlier).unwrap_or_default(),
        }
    }
}

impl TryFrom<HelloBody> for Hello {
    type Error = WireError;

    fn try_from(body: HelloBody) -> Result<Hello, WireError> {
        let versions = Versions { min: body.version_min, max: body.version_max };
        let has_secret = body.has_secret;
        let nonce = body.nonce.0;
        let role = match (body.role, body.member, body.actor, body.generation) {
            (CLIENT, ..) => Role::Client,
            (PEER, Some(member), Some(actor), Some(start)) => {
                let cluster = body.cluster;
                let previous = body.previous.unwrap_or(Generation(0));
                let HelloBody { earlier, address, name, .. } = body;
                Role::Peer(Identity { cluster, member, actor, generation: start, previous, earlier, address, name })
            }
            (PEER, ..) => return Err(malformed("a peer must send its member id, actor and generation")),
            (role, ..) => return Err(malformed(&format!("unknown role {role}"))),
        };
        Ok(Hello { versions, has_secret, nonce, role })
    }
}
