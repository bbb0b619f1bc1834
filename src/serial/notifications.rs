//! Which keyspace notifications a database records. Redis spells that with one letter for each class of events or channels.

use serde::{Deserialize, Serialize};
use std::fmt;

/// In the order of their bits, and in which Redis prints them.
const LETTERS: &str = "g$lshzxetdnKE";
/// The classes that `A` stands for.
const ALL: &str = "g$lshzxetd";

/// The value of `notify-keyspace-events`. The default is off.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Notifications(u16);

/// A kind of event or of channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Class {
    Generic = b'g',
    String = b'$',
    List = b'l',
    Set = b's',
    Hash = b'h',
    SortedSet = b'z',
    Expired = b'x',
    Evicted = b'e',
    Stream = b't',
    New = b'n',
    KeyChannels = b'K',
    EventChannels = b'E',
}

impl Notifications {
    /// `None` if a letter is unknown.
    pub fn parse(letters: &[u8]) -> Option<Notifications> {
        let expanded =
            letters.iter().flat_map(|letter| if *letter == b'A' { ALL.as_bytes() } else { std::slice::from_ref(letter) });
        expanded.copied().try_fold(0, |bits, letter| Some(bits | bit_of(letter)?)).map(Notifications)
    }

    pub fn has(self, class: Class) -> bool {
        self.has_letter(class as u8)
    }

    /// False if there is no channel on which to send an event.
    #[inline]
    pub fn is_enabled(self) -> bool {
        self != Notifications::default() && (self.has(Class::KeyChannels) || self.has(Class::EventChannels))
    }

    fn has_letter(self, letter: u8) -> bool {
        bit_of(letter).is_some_and(|bit| self.0 & bit != 0)
    }
}

fn bit_of(letter: u8) -> Option<u16> {
    LETTERS.bytes().position(|known| known == letter).map(|index| 1 << index)
}

impl fmt::Display for Notifications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters = String::from_iter(LETTERS.chars().filter(|letter| self.has_letter(*letter as u8)));
        letters.replace(ALL, "A").fmt(f)
    }
}
