//! The frame kinds of the handshake, of plain requests and their responses, and of replication, repair and gossip.
//!
//! The numbers 70, 71 and 95 are retired.

/// Generates the enum, its list of variants, their names and the lookup by number from one declaration.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The type of a frame. The numbers are part of the protocol and are never changed or reused.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[repr(u8)]
        pub enum Kind {
            $($(#[$doc])* $name = $number,)*
        }

        impl Kind {
            /// Every kind, in numeric order.
            pub const ALL: &[Kind] = &[$(Kind::$name,)*];

            /// Looks up a kind by number.
            pub fn from_number(number: u8) -> Option<Kind> {
                match number {
                    $($number => Some(Kind::$name),)*
                    _ => None,
                }
            }

            /// The name used in error messages and the specification.
            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$name => stringify!($name),)*
                }
            }
        }
    };
}

impl From<Kind> for u8 {
    #[inline]
    fn from(kind: Kind) -> u8 {
        kind as u8
    }
}

kinds! {
    /// Identifies the sender; the first frame in each direction.
    Hello = 1,
    /// Why the connection is about to be closed.
    Refused = 3,

    /// `Request::Put`.
    Put = 16,
    /// `Request::Remove`.
    Remove = 17,
    /// `Request::Update`.
    Update = 18,
    /// `Request::Get`.
    Get = 19,
    /// `Request::List`.
    List = 20,
    /// `Request::Ring`.
    AskRing = 21,
    /// `Request::Status`.
    AskStatus = 22,
    /// `Request::Describe`.
    Describe = 23,
    /// `Request::Form`.
    Form = 24,
    /// `Request::Why`.
    Why = 25,
    /// `Request::Expire`.
    Expire = 26,

    /// `Reply::Written`.
    Written = 32,
    /// `Reply::Found`.
    Found = 33,
    /// `Reply::Missing`.
    Missing = 34,
    /// `Reply::Listed`.
    Listed = 35,
    /// `Reply::Ring`.
    Ring = 36,
    /// `Reply::Status`.
    Status = 37,
    /// `Reply::Description`.
    Description = 38,
    /// `Reply::Formed`.
    Formed = 39,
    /// `Reply::Failed`.
    Failed = 40,
    /// `Reply::Explained`.
    Explained = 41,

    /// `PeerMessage::Apply`.
    Apply = 64,
    /// `PeerMessage::Applied`.
    Applied = 65,
    /// `PeerMessage::Fetch`.
    Fetch = 66,
    /// `PeerMessage::Fetched`.
    Fetched = 67,
    /// `PeerMessage::ScanAsk`.
    ScanAsk = 68,
    /// `PeerMessage::ScanPage`.
    ScanPage = 69,

    /// `Gossip::Probe`.
    Probe = 72,
    /// `Gossip::ProbeAck`.
    ProbeAck = 73,
    /// `Gossip::ProbeFor`.
    ProbeFor = 74,
    /// `Gossip::ProbeMissed`.
    ProbeMissed = 75,
    /// `Gossip::Tell`.
    Tell = 76,
    /// `Gossip::Compare`.
    Views = 77,
    /// `Gossip::CatchUp`.
    CatchUp = 78,
    /// `ExchangeMessage::Compare`.
    Compare = 80,
    /// `ExchangeMessage::Compared`.
    Compared = 81,
    /// `ExchangeMessage::Walk`.
    Walk = 82,
    /// `ExchangeMessage::Walked`.
    Walked = 83,
    /// `ExchangeMessage::FetchEntries`.
    FetchEntries = 84,
    /// `ExchangeMessage::Entries`.
    Entries = 85,
    /// `ExchangeMessage::Declined`.
    Declined = 86,
    /// `PeerMessage::FenceAsk`.
    FenceAsk = 88,
    /// `PeerMessage::FencePromise`.
    FencePromise = 89,
    /// `PeerMessage::ActorAsk`.
    ActorAsk = 90,
    /// `PeerMessage::ActorDenial`.
    ActorDenial = 91,
    /// `PeerMessage::Agreed`.
    Agreed = 92,
    /// `PeerMessage::Confirm`.
    Confirm = 93,
    /// `PeerMessage::Confirmed`.
    Confirmed = 94,
}
