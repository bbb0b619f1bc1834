//! Finds the keys of a running KeyDB whose members expire. Its DUMP omits those expiries, so a copy would keep the members forever.

use super::Exit;
use super::connection::Connection;
use crate::cli::redis_reply::Reply;
use crate::rdb::{Contents, Entry, Unsupported};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The replies to this many questions fit the buffer that every connection has at the server.
const PIPELINE_MEMBERS_MAX: usize = 1_000;

/// True if the server has `PTTL key member`.
pub(super) async fn are_possible(connection: &mut Connection) -> Result<bool, Exit> {
    // A server counts the arguments before it looks at the key, so MOVED and NOPERM also mean that it has this form.
    let reply = connection.try_call("PTTL henge member").await?;
    Ok(!matches!(reply, Reply::Error(error) if error.starts_with("ERR")))
}

/// Marks each key that has an expiring member as unsupported. Requires: the database of the keys is selected.
pub(super) async fn refuse_keys(connection: &mut Connection, entries: &mut [Entry]) -> Result<(), Exit> {
    let mut questions: Vec<(usize, &Bytes)> = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        questions.extend(members(entry).into_iter().map(|member| (index, member)));
    }

    let mut expiring: BTreeSet<usize> = BTreeSet::new();
    for page in questions.chunks(PIPELINE_MEMBERS_MAX) {
        // KeyDB searches all expiries of a key for each answer, so the questions about a key stop at the first one found.
        let open = Vec::from_iter(page.iter().copied().filter(|(index, _)| !expiring.contains(index)));
        let commands = open.iter().map(|&(index, member)| vec!["PTTL".into(), entries[index].name.clone(), member.clone()]);
        let replies = connection.pipeline(commands).await?;

        for ((index, _), reply) in open.into_iter().zip(replies) {
            let ttl_ms = reply.integer().ok_or_else(|| connection.remote.refused("PTTL of a member", &reply))?;
            if ttl_ms >= 0 {
                expiring.insert(index);
            }
        }
    }

    for index in expiring {
        entries[index].contents = Err(Unsupported::MemberExpiry);
    }
    Ok(())
}

/// The members to which EXPIREMEMBER applies.
fn members(entry: &Entry) -> Vec<&Bytes> {
    match &entry.contents {
        Ok(Contents::Set(members)) => members.iter().collect(),
        Ok(Contents::Hash(fields)) => fields.iter().map(|(name, _)| name).collect(),
        Ok(Contents::SortedSet(members)) => members.iter().map(|member| &member.name).collect(),
        _ => Vec::new(),
    }
}
