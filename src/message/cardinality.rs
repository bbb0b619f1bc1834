//! A read that counts the members of a collection, and may return a page of them.

use super::{Conflict, Found, Value};
use crate::vclock::{Cardinality, PageRequest};
use bytes::{Buf, BufMut};

/// Starts the path of such a read, and names the conflict in which its result travels. It is not a valid path, so earlier releases
/// refuse the read.
const COUNT_PATH: &str = "\\count";

impl PageRequest {
    /// The `path` of a [`Get`](super::Get) that asks for the cardinality with this page.
    pub(crate) fn to_path(self) -> String {
        format!("{COUNT_PATH}:{}:{}", self.from, self.members)
    }

    /// The inverse of [`PageRequest::to_path`]. `None` for any other text.
    pub fn parse(path: &str) -> Option<PageRequest> {
        let (from, members) = path.strip_prefix(COUNT_PATH)?.strip_prefix(':')?.split_once(':')?;
        Some(PageRequest { from: from.parse().ok()?, members: members.parse().ok()? })
    }
}

impl Found {
    /// Marks the value as a sample of a collection with this cardinality.
    pub(crate) fn add_cardinality(&mut self, Cardinality { members, has_only_strings, page_end }: Cardinality) {
        let mut encoded = Vec::new();
        encoded.put_u32(members);
        encoded.put_u8(has_only_strings.into());
        encoded.put_u64(page_end);
        self.conflicts.push(Conflict { path: COUNT_PATH.into(), values: vec![Value::Bytes(encoded.into())] });
    }

    /// `None` if the value is whole, and must be counted by the caller.
    pub(crate) fn cardinality(&self) -> Option<Cardinality> {
        let conflict = self.conflicts.last().filter(|conflict| conflict.path == COUNT_PATH)?;
        let [Value::Bytes(encoded)] = &conflict.values[..] else { return None };
        let mut rest = &encoded[..];
        let (members, has_only_strings) = (rest.try_get_u32().ok()?, rest.try_get_u8().ok()? != 0);
        Some(Cardinality { members, has_only_strings, page_end: rest.try_get_u64().ok()? })
    }
}
