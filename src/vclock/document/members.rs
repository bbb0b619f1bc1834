//! Set members in a response.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The distinct members of a set, sorted by path segment, in wire format: a 4-byte big-endian length before each member.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Members(Bytes);

impl Members {
    /// Encodes the members in the order given.
    pub fn new<M: AsRef<[u8]>>(members: impl IntoIterator<Item = M>) -> Members {
        let mut packed = Vec::new();
        for member in members {
            let member = member.as_ref();
            packed.extend(u32::try_from(member.len()).expect("a member is no longer than a path").to_be_bytes());
            packed.extend(member);
        }
        Members(packed.into())
    }

    /// Validates untrusted packed bytes; `None` if they are malformed.
    pub fn from_packed(packed: Bytes) -> Option<Members> {
        let mut rest = &packed[..];
        while !rest.is_empty() {
            rest = split(rest)?.1;
        }
        Some(Members(packed))
    }

    /// The packed form.
    pub fn as_packed(&self) -> &Bytes {
        &self.0
    }

    /// The members, as slices of the packed form.
    pub fn iter(&self) -> impl Iterator<Item = Bytes> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (member, tail) = split(rest)?;
            rest = tail;
            Some(self.0.slice_ref(member))
        })
    }

    /// Counts the members, in linear time.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// True if there are no members.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Splits packed bytes into the first member and the rest.
fn split(packed: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = packed.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::long::sized;
    use crate::vclock::testing::check;
    use proptest::prelude::*;

    #[test]
    fn members_round_trip_and_truncated_input_is_rejected() {
        check("members of a set", sized(100, 1_000), any::<Vec<Vec<u8>>>(), |members| {
            let packed = Members::new(&members).as_packed().clone();
            let decoded = Members::from_packed(packed.clone()).expect("a valid encoding");
            prop_assert_eq!(decoded.len(), members.len());
            prop_assert_eq!(decoded.is_empty(), members.is_empty());
            prop_assert!(decoded.iter().eq(members.iter().map(|member| Bytes::copy_from_slice(member))));
            for end in (0..packed.len()).filter(|end| Members::from_packed(packed.slice(..*end)).is_some()) {
                let boundaries: Vec<usize> = members
                    .iter()
                    .scan(0, |at, member| {
                        *at += 4 + member.len();
                        Some(*at)
                    })
                    .collect();
                prop_assert!(end == 0 || boundaries.contains(&end));
            }
            Ok(())
        });
        assert_eq!(Members::from_packed(Bytes::from_static(b"\xff\xff\xff\xffx")), None);
    }
}
